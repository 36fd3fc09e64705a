# The .deb file on the controller. It has no default.
pharos_package: ""
# The folder on the controller with pharos.yaml and the files that it names. Subfolders are not copied.
pharos_config: "{{ inventory_dir }}/pharos"
# The folder on the controller in which the role keeps keys and passwords. Add your own, such as s3.key.
pharos_secrets: "{{ inventory_dir }}/secrets"
# The address of the host in pharos.yaml.
pharos_address: "{{ ansible_host | default(inventory_hostname) }}"
# The number of times that the role asks whether the nodes are ready, with 5 s between them.
pharos_retries: 36
