# These follow from the configuration, which tasks/read.yml stores in pharos_settings.

pharos_files: "{{ query('fileglob', pharos_config ~ '/*') | sort }}"
pharos_host_at: "{{ dict(ansible_play_hosts | map('extract', hostvars, 'pharos_own_address') | zip(ansible_play_hosts)) }}"
pharos_all_nodes: "{{ pharos_settings.nodes | default({}) | dict2items | map(attribute='value') }}"
pharos_databases: "{{ pharos_settings.databases | default({}) | dict2items }}"
pharos_members: "{{ pharos_databases | map(attribute='value.members') | flatten }}"
pharos_engines: "{{ pharos_databases | map(attribute='value.engine') | unique }}"

# The nodes of this host. The one with a port of its own is the second.
pharos_own_nodes: "{{ pharos_settings.nodes | dict2items | selectattr('value.address', 'eq', pharos_address) }}"
pharos_node_names: >-
  {{ (pharos_own_nodes | rejectattr('value.port', 'defined') + pharos_own_nodes | selectattr('value.port', 'defined')) | map(attribute='key') }}
pharos_units: "{{ dict(pharos_node_names | zip(['pharos', 'pharos-replicate'])) | dict2items('node', 'unit') }}"

pharos_new_ssh_key: cd $(mktemp -d) && ssh-keygen -q -t ed25519 -N '' -C pharos -f key && cat key && rm -r $PWD
pharos_generated:
  - name: "{{ pharos_settings.cluster.keys_file | default('') }}"
    command: pharos cluster gossip-key new
  - name: "{{ pharos_settings.encryption.key_file | default('') }}"
    command: age-keygen
  - name: "{{ 'rebuild.key' if pharos_engines else '' }}"
    command: "{{ pharos_new_ssh_key }}"
  - name: "{{ 'copy.key' if 'mariadb' in pharos_engines else '' }}"
    command: "{{ pharos_new_ssh_key }}"

pharos_products:
  postgresql:
    server: [postgresql, polkitd]
    client: postgresql-client
    unit: postgresql@
    port: 5432
    user: postgres
    replica_file: .pgpass
  mariadb:
    server: [mariadb-server, mariadb-backup]
    client: mariadb-client
    unit: mariadb
    port: 3306
    user: root
    replica_file: -replica.sql
