- name: Read the YAML files
  ansible.builtin.set_fact:
    pharos_settings: "{{ query('file', *(pharos_files | select('search', '[.]ya?ml$'))) | map('from_yaml') | combine(recursive=true) }}"
    pharos_own_address: "{{ pharos_address }}"

- name: Check that the play has all hosts
  vars:
    pharos_named: "{{ (pharos_all_nodes + pharos_members) | map(attribute='address') }}"
    pharos_missing: "{{ pharos_named | difference(pharos_host_at.keys()) }}"
  ansible.builtin.assert:
    that: pharos_named and not pharos_missing
    fail_msg: >-
      {{ pharos_config }}: found the addresses {{ pharos_named | unique }} of nodes and database members,
      expected those of the hosts in the play: {{ pharos_host_at }}. Don't use --limit, and set pharos_address if it is not ansible_host.
    quiet: true

- name: Check the package and the nodes of the host
  ansible.builtin.assert:
    that: pharos_package is string and pharos_package is file and pharos_own_nodes | length <= 2
    fail_msg: found the package '{{ pharos_package }}' and the nodes {{ pharos_node_names }}, expected a .deb file and at most two nodes
    quiet: true
