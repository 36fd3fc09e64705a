- name: Replace the empty server by a copy of the primary
  ansible.builtin.shell:
    cmd: |
      set -euo pipefail
      account=$(cat)
      mariadb -e 'SET GLOBAL read_only = 1'
      empty=$(rebuild-mariadb {{ pharos_source }}:3306 | sed -n 's/.*; the former data is in //p')
      mv -T "$empty" "${empty/.lost-/.empty-}" # Pharos would report it as lost transactions
      # Running nodes may have started the replication already.
      mariadb <<<"STOP SLAVE; $account CHANGE MASTER TO MASTER_HOST = '{{ pharos_source }}', MASTER_USE_GTID = slave_pos; START SLAVE"
    stdin: "{{ lookup('file', pharos_credentials ~ '/' ~ pharos_database.key ~ pharos_product.replica_file) }}"
    executable: /bin/bash
  when: pharos_is_new
  changed_when: true
  register: pharos_copy
  failed_when: false
  no_log: true

- name: Report a copy that has failed
  ansible.builtin.assert:
    that: pharos_copy.rc | default(0) == 0
    fail_msg: "{{ pharos_copy.stderr_lines[-5:] | default('') }}"
    quiet: true
