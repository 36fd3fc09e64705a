- name: Install a valid configuration
  block:
    - name: Install the YAML files
      ansible.builtin.template:
        src: with_keys.j2
        dest: /etc/pharos/{{ item | basename }}
        mode: "0644"
        backup: true
      loop: "{{ pharos_files | select('search', '[.]ya?ml$') }}"
      register: pharos_yaml

    - name: Install the other files
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /etc/pharos/{{ item | basename }}
        mode: preserve
        backup: true
      loop: "{{ pharos_files | reject('search', '[.]ya?ml$') }}"
      register: pharos_others

    - name: Check the configuration, and let running nodes load it
      ansible.builtin.shell: |
        set -e
        pharos check --node {{ item.node }}
        if systemctl -q is-active {{ item.unit }}; then pharos reload --data-dir /var/lib/{{ item.unit }}; fi
      loop: "{{ pharos_units }}"
      when: pharos_yaml is changed or pharos_others is changed
      changed_when: true
  rescue:
    - name: Put the former files back
      ansible.builtin.command: mv {{ item.backup_file }} {{ item.dest }}
      loop: "{{ (pharos_yaml.results | default([]) + pharos_others.results | default([])) | selectattr('backup_file', 'defined') }}"
      loop_control:
        label: "{{ item.dest }}"
      changed_when: true

    - name: Stop
      ansible.builtin.fail:
        msg: The configuration was rejected for the reason above. This host has its former files again.
