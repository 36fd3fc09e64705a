- name: Install the packages that Pharos uses
  ansible.builtin.apt:
    name: "{{ ['age', 'openssh-client'] + pharos_engines | map('extract', pharos_products, 'client') }}"
    update_cache: true
    cache_valid_time: 86400

- name: Copy the package of Pharos
  ansible.builtin.copy:
    src: "{{ pharos_package }}"
    dest: /var/cache/pharos.deb
    mode: "0644"

# A running node keeps its former version until start.yml restarts it.
- name: Install Pharos
  ansible.builtin.apt:
    deb: /var/cache/pharos.deb
