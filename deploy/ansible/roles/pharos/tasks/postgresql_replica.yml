- name: Install the password for replication
  ansible.builtin.blockinfile:
    path: ~postgres/.pgpass
    marker: "# {mark} Pharos"
    block: "{{ lookup('file', pharos_credentials ~ '/' ~ pharos_database.key ~ pharos_product.replica_file) }}"
    create: true
    owner: postgres
    mode: "0600"
  no_log: true

- name: Replace the empty server by a copy of the primary
  ansible.builtin.shell:
    cmd: |
      set -e
      if [ -L main ] || mountpoint -q main; then echo "$PWD/main: found a link or a mount point, expected a directory" >&2; exit 1; fi
      rm -rf main.copy
      runuser -u postgres -- pg_basebackup -d 'host={{ pharos_source }} user=replicator' -D main.copy -R -c fast
      systemctl stop postgresql@{{ pharos_version.stdout }}-main
      mv -T main main.empty-$(date +%s)
      mv -T main.copy main
      systemctl start postgresql@{{ pharos_version.stdout }}-main
    chdir: /var/lib/postgresql/{{ pharos_version.stdout }}
  when: pharos_is_new
  changed_when: true
