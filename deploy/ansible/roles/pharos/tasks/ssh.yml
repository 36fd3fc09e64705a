- name: Read the host key
  ansible.builtin.command: cut -d ' ' -f 1,2 /etc/ssh/ssh_host_ed25519_key.pub
  register: pharos_host_key
  changed_when: false

- name: Trust the host keys of the servers
  ansible.builtin.blockinfile:
    path: /etc/ssh/ssh_known_hosts
    marker: "# {mark} Pharos: {{ pharos_database.key }}"
    block: |
      {% for address in pharos_addresses %}
      {{ address }} {{ hostvars[pharos_host_at[address]].pharos_host_key.stdout }}
      {% endfor %}
    create: true
    mode: "0644"

- name: Name the servers and the keys
  ansible.builtin.template:
    src: ssh_config.j2
    dest: /etc/ssh/ssh_config.d/pharos-{{ pharos_database.key }}.conf
    mode: "0644"
