# The key of a running cluster is never replaced: a new one is made only if no host has one.
- name: Look on the hosts for {{ pharos_key.name }}
  ansible.builtin.shell: test ! -e {{ pharos_path }} || cat {{ pharos_path }}
  vars:
    pharos_path: "{{ ('/etc/pharos/' ~ pharos_key.name) | quote }}"
  register: pharos_found
  changed_when: false
  no_log: true

- name: Make {{ pharos_key.name }}
  ansible.builtin.shell: "{{ pharos_key.command }}" # noqa: command-instead-of-shell
  when: inventory_hostname == ansible_play_hosts[0]
  register: pharos_made
  changed_when: false
  no_log: true

- name: Keep {{ pharos_key.name }}
  ansible.builtin.copy:
    content: "{{ ansible_play_hosts | map('extract', hostvars, ['pharos_found', 'stdout']) | select | first | default(pharos_made.stdout) }}\n"
    dest: "{{ pharos_secrets }}/{{ pharos_key.name }}"
    mode: "0600"
  when: inventory_hostname == ansible_play_hosts[0]
  delegate_to: localhost
  become: false
  no_log: true
