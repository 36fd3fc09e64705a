- name: Wait until all nodes respond, and each automatic failover is possible
  ansible.builtin.shell: pharos status -o json; pharos databases >&2 || true
  vars:
    pharos_nodes: "{{ (pharos_status.stdout | default('{}', true) | from_json).summary.nodes | default([]) }}"
  when: pharos_units | length > 0
  register: pharos_status
  until:
    - pharos_nodes | selectattr('reachable') | rejectattr('waiting', 'defined') | length == pharos_settings.nodes | length
    - >-
      pharos_status.stderr | regex_findall('is possible now') | length >= pharos_databases | selectattr('value.failover', 'defined') | length
  retries: "{{ pharos_retries }}"
  delay: 5
  changed_when: false
