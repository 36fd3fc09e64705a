- name: Wait until the others can do without this host
  ansible.builtin.import_tasks: await.yml

- name: Restart the nodes of {{ pharos_turn }}
  ansible.builtin.systemd:
    name: "{{ item }}"
    state: restarted
  loop: "{{ pharos_outdated }}"

- name: Wait until they are back
  ansible.builtin.import_tasks: await.yml
