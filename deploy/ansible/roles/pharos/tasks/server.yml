- name: Install the server
  ansible.builtin.apt:
    name: "{{ pharos_product.server + ['openssh-server'] }}"

# Debian's units don't wait for the address on which the server listens.
- name: Let the server wait for the network
  ansible.builtin.shell:
    cmd: |
      set -e
      install -D -m 644 /dev/stdin {{ pharos_drop_in }}
      systemctl daemon-reload
    stdin: |
      [Unit]
      Wants=network-online.target
      After=network-online.target
    creates: "{{ pharos_drop_in }}"
  vars:
    pharos_drop_in: /etc/systemd/system/{{ pharos_product.unit }}.service.d/50-pharos.conf

- name: Link the scripts for rebuilds
  ansible.builtin.file:
    src: /usr/share/pharos/deploy/databases/{{ item }}
    dest: /usr/local/bin/{{ item }}
    state: link
  loop: [rebuild-only, "rebuild-{{ pharos_database.value.engine }}"]

- name: Create the folder for authorized_keys
  ansible.builtin.file:
    path: ~{{ pharos_product.user }}/.ssh
    state: directory
    owner: "{{ pharos_product.user }}"
    mode: "0700"

- name: Allow rebuilds, and nothing else
  vars:
    pharos_sources: "{{ pharos_addresses | map('regex_replace', '$', ':' ~ pharos_product.port) | join(' ') }}"
    pharos_show_key: cd {{ pharos_secrets | quote }} && ssh-keygen -y -f
  ansible.builtin.blockinfile:
    path: ~{{ pharos_product.user }}/.ssh/authorized_keys
    marker: "# {mark} Pharos"
    block: |
      restrict,command="rebuild-only rebuild-{{ pharos_database.value.engine }} {{ pharos_sources }}" {{ lookup('pipe', pharos_show_key ~ ' rebuild.key') }}
      {% if pharos_database.value.engine == 'mariadb' %}
      restrict,command="rebuild-only --source" {{ lookup('pipe', pharos_show_key ~ ' copy.key') }}
      {% endif %}
    create: true
    owner: "{{ pharos_product.user }}"
    mode: "0600"
