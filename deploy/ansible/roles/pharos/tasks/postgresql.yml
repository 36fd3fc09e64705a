- name: Install PostgreSQL
  ansible.builtin.import_tasks: server.yml

- name: Find its version
  ansible.builtin.command: ls /etc/postgresql
  register: pharos_version
  changed_when: false
  failed_when: pharos_version.stdout_lines | length != 1

# The file is written once, so that no later run restarts a server under Pharos.
- name: Configure PostgreSQL
  ansible.builtin.copy:
    content: |
      listen_addresses = 'localhost,{{ pharos_address }}'
      cluster_name = '{{ (pharos_database.value.members | selectattr('address', 'eq', pharos_address) | first).site }}'
      wal_log_hints = on             # for pg_rewind
      wal_keep_size = 1GB
      max_slot_wal_keep_size = 20GB  # a backup must not fill the disk
    dest: /etc/postgresql/{{ pharos_version.stdout }}/main/conf.d/pharos.conf
    force: false
    mode: "0644"
  register: pharos_server_settings

- name: Let the hosts of the play connect
  ansible.builtin.blockinfile:
    path: /etc/postgresql/{{ pharos_version.stdout }}/main/pg_hba.conf
    marker: "# {mark} Pharos"
    block: |
      {% for address in pharos_host_at | sort %}
      host all,replication all {{ address }}/{{ 128 if ':' in address else 32 }} scram-sha-256
      {% endfor %}

# A rebuild only starts the unit. A place for restores needs a rule of its own.
- name: Let rebuilds start the server in its unit
  ansible.builtin.shell:
    cmd: |
      set -eo pipefail
      sed 's/@15-main/@{{ pharos_version.stdout }}-main/; s/, "stop"//' /usr/share/pharos/deploy/50-pharos-restore.rules |
        install -D -m 644 /dev/stdin /etc/polkit-1/rules.d/50-pharos-rebuild.rules
    executable: /bin/bash
    creates: /etc/polkit-1/rules.d/50-pharos-rebuild.rules

# After a rebuild without that rule, the server runs outside of its unit, which systemd could not start or reload.
- name: Start PostgreSQL, or let it read these files
  ansible.builtin.shell: | # noqa: command-instead-of-module
    if {{ pharos_server_settings.changed | lower }} || ! pg_ctlcluster {{ pharos_version.stdout }} main status; then
      systemctl restart postgresql@{{ pharos_version.stdout }}-main && echo changed
    else
      pg_ctlcluster --skip-systemctl-redirect {{ pharos_version.stdout }} main reload
    fi
  register: pharos_started
  changed_when: "'changed' in pharos_started.stdout"

- name: Start it with the host
  ansible.builtin.systemd:
    name: postgresql
    enabled: true

# A fence closes all databases of applications.
- name: Ask PostgreSQL for its state
  ansible.builtin.command:
    cmd: runuser -u postgres -- psql -XAt -v ON_ERROR_STOP=1
    chdir: /
    stdin: |
      SELECT CASE
        WHEN pg_is_in_recovery() THEN 'replica'
        WHEN count(*) > 0 AND NOT bool_or(datallowconn) THEN 'fenced'
        WHEN count(*) > 0 OR EXISTS (SELECT FROM pg_class WHERE oid >= 16384) OR EXISTS (SELECT FROM pg_roles WHERE oid >= 16384) THEN 'primary'
        ELSE 'empty' END
      FROM pg_database WHERE oid >= 16384
  register: pharos_state
  changed_when: false
