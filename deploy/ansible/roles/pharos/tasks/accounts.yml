- name: Run pharos databases setup
  ansible.builtin.shell: |
    set -e
    if [ -e /etc/pharos/{{ pharos_database.key }}.credentials ]; then
      echo "This host has credentials, but {{ pharos_credentials }} lacks them: put the folder of the first run there" >&2; exit 1
    fi
    pharos databases setup {{ pharos_database.key }} --yes --to /root/pharos-{{ pharos_database.key }} >&2
    find /root/pharos-{{ pharos_database.key }} -type f -printf '%P\n'
  register: pharos_setup
  changed_when: true

# The file with all accounts is the last: with it, the next run skips this step.
- name: Keep the credentials on the controller
  ansible.builtin.fetch:
    src: /root/pharos-{{ pharos_database.key }}/{{ item }}
    dest: "{{ pharos_credentials }}/{{ item }}"
    flat: true
  loop: "{{ pharos_setup.stdout_lines | reject('eq', pharos_database.key ~ '.credentials') + [pharos_database.key ~ '.credentials'] }}"

- name: Remove them from the host
  ansible.builtin.file:
    path: /root/pharos-{{ pharos_database.key }}
    state: absent
