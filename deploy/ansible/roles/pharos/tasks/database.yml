- name: Find the members of {{ pharos_database.key }}
  ansible.builtin.set_fact:
    pharos_product: "{{ pharos_products[pharos_database.value.engine] }}"
    pharos_addresses: "{{ pharos_database.value.members | map(attribute='address') }}"
    pharos_servers: >-
      {{ pharos_database.value.members | map(attribute='address') | map('extract', pharos_host_at) }}
    pharos_credentials: "{{ pharos_secrets }}/{{ pharos_database.key }}"

- name: Let the nodes and the servers log in for rebuilds
  ansible.builtin.import_tasks: ssh.yml

- name: Start the server
  ansible.builtin.include_tasks: "{{ pharos_database.value.engine }}.yml"
  when: inventory_hostname in pharos_servers

# Each server is a primary, a replica, fenced or empty. Only an empty one is ever replaced.
- name: Find the primary
  vars:
    pharos_states: "{{ dict(pharos_servers | zip(pharos_servers | map('extract', hostvars, ['pharos_state', 'stdout']))) }}"
    pharos_writers: "{{ pharos_states | dict2items | selectattr('value', 'eq', 'primary') | map(attribute='key') }}"
  block:
    - name: Check that the primary is certain
      ansible.builtin.assert:
        that: pharos_writers | length == 1 or pharos_states.values() | unique == ['empty']
        fail_msg: >-
          {{ pharos_database.key }}: found {{ pharos_states }}, expected one primary. No data was changed.
          If the primary is lost, fail over first. If a second server has data that you don't need, drop its databases.
        quiet: true

    - name: Note the primary
      ansible.builtin.set_fact:
        pharos_primary: "{{ (pharos_writers + pharos_servers) | first }}"

- name: Create the accounts
  ansible.builtin.include_tasks: accounts.yml
  when:
    - inventory_hostname == pharos_primary
    - (pharos_credentials ~ '/' ~ pharos_database.key ~ '.credentials') is not file

# The nodes of one host share the file.
- name: Install the credentials that the host lacks
  vars:
    pharos_own_files: "{{ pharos_node_names | map('regex_replace', '^(.+)$', pharos_credentials ~ '/\\1/' ~ pharos_database.key ~ '.credentials') }}"
  ansible.builtin.copy:
    content: "{{ query('file', *(pharos_own_files | select('file'))) | map('split', '\n') | flatten | unique | join('\n') }}\n"
    dest: /etc/pharos/{{ pharos_database.key }}.credentials
    force: false
    group: pharos
    mode: "0640"
  when: pharos_own_files | select('file') | length > 0
  no_log: true

- name: Check that replicas have an account
  ansible.builtin.assert:
    that: pharos_servers | length == 1 or (pharos_credentials ~ '/' ~ pharos_database.key ~ pharos_product.replica_file) is file
    fail_msg: "{{ pharos_credentials }}: found no account for replication. It is only made for a database with failover, or in a plan"
    quiet: true

- name: Make the replicas
  ansible.builtin.include_tasks: "{{ pharos_database.value.engine }}_replica.yml"
  vars:
    pharos_source: "{{ hostvars[pharos_primary].pharos_own_address }}"
    pharos_is_new: "{{ inventory_hostname != pharos_primary and pharos_state.stdout == 'empty' }}"
  when: inventory_hostname in pharos_servers and pharos_servers | length > 1
