galaxy_info:
  namespace: scloudstack
  role_name: pharos
  author: The Pharos maintainers
  description: Sets up, upgrades and repairs the nodes of Pharos and their database servers
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
