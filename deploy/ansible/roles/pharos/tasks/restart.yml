# All hosts include this file for each turn, so that the turns keep their order.
- name: Take the turn of {{ pharos_turn }}
  when: inventory_hostname == pharos_turn and pharos_outdated | length > 0
  block:
    - name: Wait until the others can do without this host
      ansible.builtin.import_tasks: await.yml

    - name: Restart its nodes
      ansible.builtin.systemd:
        name: "{{ item }}"
        state: restarted
      loop: "{{ pharos_outdated }}"

    - name: Wait until they are back
      ansible.builtin.import_tasks: await.yml
