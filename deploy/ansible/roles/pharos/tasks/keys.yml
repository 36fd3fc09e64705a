- name: Create the folder for the secrets
  ansible.builtin.file:
    path: "{{ pharos_secrets }}"
    state: directory
    mode: "0700"
  delegate_to: localhost
  become: false

- name: Get the shared keys that the controller lacks
  ansible.builtin.include_tasks: new_key.yml
  loop: "{{ pharos_generated | selectattr('name') }}"
  loop_control:
    loop_var: pharos_key
    label: "{{ pharos_key.name }}"
  when: (pharos_secrets ~ '/' ~ pharos_key.name) is not file

- name: Install the secrets that the host lacks
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /etc/pharos/{{ item | basename }}
    force: false
    group: pharos
    mode: "{{ '0600' if item | basename == 'copy.key' else '0640' }}" # that key reads the whole database
  loop: "{{ query('fileglob', pharos_secrets ~ '/*') }}"
  diff: false

- name: Make the key of each node
  ansible.builtin.shell: pharos cluster key show --data-dir /var/lib/{{ item.unit }} || pharos cluster key new --data-dir /var/lib/{{ item.unit }}
  loop: "{{ pharos_units }}"
  register: pharos_public_keys
  changed_when: "'pharos cluster key new' in pharos_public_keys.stderr"
