- name: Find the directories of the nodes
  vars:
    pharos_stores: "{{ (pharos_settings.stores | default({})).values() | selectattr('node', 'defined') }}"
    pharos_drills: "{{ (pharos_settings.plans | default({})).values() | selectattr('drill', 'defined') | map(attribute='drill') }}"
  ansible.builtin.set_fact:
    pharos_directories: "{{ (pharos_stores + pharos_drills) | selectattr('node', 'in', pharos_node_names) | map(attribute='dir') | unique }}"

# Those that exist keep their owner, which may be an application.
- name: Create the missing directories
  ansible.builtin.command:
    cmd: install -d -o pharos -g pharos -m 700 {{ item | quote }}
    chdir: /etc/pharos
    creates: "{{ item }}"
  loop: "{{ pharos_directories }}"

- name: Install the name and the privileges of each node
  ansible.builtin.script: install-unit {{ item.unit }} {{ item.node }}
  loop: "{{ pharos_units }}"
  register: pharos_installed
  changed_when: "'changed' in pharos_installed.stdout"

- name: Start the nodes that don't run
  ansible.builtin.systemd:
    name: "{{ item.unit }}"
    enabled: true
    state: started
  loop: "{{ pharos_units }}"

- name: Note the nodes that need a restart
  ansible.builtin.set_fact:
    pharos_outdated: "{{ pharos_installed.results | selectattr('stdout', 'search', 'outdated') | map(attribute='item.unit') }}"

- name: Restart them, on one host at a time
  ansible.builtin.include_tasks: restart.yml
  loop: "{{ ansible_play_hosts | reverse | list }}" # inventories usually end with the standby
  loop_control:
    loop_var: pharos_turn

- name: Wait for the cluster
  ansible.builtin.import_tasks: await.yml
