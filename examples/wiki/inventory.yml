all:
  hosts:
    city-a:
      ansible_host: 10.1.0.5
    city-b:
      ansible_host: 10.2.0.5
    remote:
      ansible_host: 10.9.0.5
  vars:
    ansible_user: root
    ansible_python_interpreter: /usr/bin/python3
    pharos_package: "{{ lookup('fileglob', inventory_dir ~ '/../../dist/pharos_*_amd64.deb') }}"
