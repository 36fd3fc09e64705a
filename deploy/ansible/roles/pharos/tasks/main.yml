# All hosts stop at the first failure: a half-changed cluster must not be changed further.
- name: Set up Pharos
  any_errors_fatal: true
  block:
    - name: Read the configuration
      ansible.builtin.import_tasks: read.yml

    - name: Install the packages
      ansible.builtin.import_tasks: install.yml

    - name: Make and distribute the keys
      ansible.builtin.import_tasks: keys.yml

    - name: Install the configuration
      ansible.builtin.import_tasks: configure.yml

    - name: Prepare the database servers
      ansible.builtin.include_tasks: database.yml
      loop: "{{ pharos_databases }}"
      loop_control:
        loop_var: pharos_database
        label: "{{ pharos_database.key }}"

    - name: Start the nodes
      ansible.builtin.import_tasks: start.yml

    - name: Test everything that a failover needs
      ansible.builtin.command: pharos doctor --call-rebuild --data-dir /var/lib/{{ item.unit }}
      loop: "{{ pharos_units }}"
      register: pharos_doctor
      until: pharos_doctor.rc == 0
      retries: "{{ pharos_retries // 6 }}"
      delay: 20
      changed_when: false

    - name: Show the findings of pharos doctor
      ansible.builtin.debug:
        msg: "{{ pharos_doctor.results | map(attribute='stdout_lines') | flatten }}"
