- name: Install MariaDB
  ansible.builtin.import_tasks: server.yml

- name: Install the statements that keep a fence over a restart
  ansible.builtin.copy:
    src: /usr/share/pharos/deploy/databases/mariadb-init.sql
    remote_src: true
    dest: /etc/mysql/pharos.sql
    mode: "0644"

# The file is written once, so that no later run restarts a server under Pharos.
- name: Configure MariaDB
  ansible.builtin.copy:
    content: |
      [mysqld]
      server_id = {{ (pharos_address | hash('sha256'))[:7] | int(base=16) + 1 }}
      bind_address = 127.0.0.1,{{ pharos_address }}
      log_bin = binlog
      binlog_format = ROW
      sync_binlog = 1
      log_slave_updates
      gtid_strict_mode
      relay_log = relay
      init_file = /etc/mysql/pharos.sql
    dest: /etc/mysql/mariadb.conf.d/90-pharos.cnf
    force: false
    mode: "0644"
  register: pharos_server_settings

- name: Start MariaDB
  ansible.builtin.systemd:
    name: mariadb
    enabled: true
    state: "{{ 'restarted' if pharos_server_settings.changed else 'started' }}"

- name: Ask MariaDB for its state
  ansible.builtin.shell: |
    set -e
    source=$(mariadb -Ne 'SHOW ALL SLAVES STATUS')
    if [ -n "$source" ]; then echo replica; exit; fi
    mariadb -Ne "SELECT if(count(*) = 0, 'empty', if(@@read_only, 'fenced', 'primary')) FROM information_schema.schemata
      WHERE schema_name NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')"
  register: pharos_state
  changed_when: false
