# The .deb and .rpm packages. The script build collects the files and sets the variables.
name: pharos
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: net
priority: optional
maintainer: ${MAINTAINER}
homepage: https://github.com/scloudstack/pharos
license: Apache-2.0
description: |
  Disaster recovery with DNS and BGP failover between data centers
  Pharos checks sites and services, answers DNS queries with the addresses
  of a site that works, and announces these addresses over BGP. It copies
  files, buckets and databases, and runs switchovers and failbacks.
recommends: [ca-certificates]

# Both formats have the same scripts. dpkg passes an action; rpm passes the number of versions that will remain.
scripts:
  preinstall: package/preinstall
  postinstall: package/postinstall
  preremove: package/preremove
  postremove: package/postremove

overrides:
  deb:
    depends: [passwd]
rpm:
  buildhost: reproducible
  group: System/Daemons
  requires:
    post: [/usr/sbin/useradd, /usr/sbin/groupadd, coreutils]

# All files belong to root, so none needs the user pharos while it is unpacked.
# The data folders are no part of the package: postinstall creates them, and only a purge deletes them.
contents:
  - {src: "${ARCH}/pharos", dst: /usr/bin/pharos, expand: true}
  - {src: share/deploy/pharos.service, dst: /usr/lib/systemd/system/pharos.service}
  # The second unit has the same file, and so the same sandbox. A link would only be another name of the first.
  - {src: share/deploy/pharos.service, dst: /usr/lib/systemd/system/pharos-replicate.service}
  - {src: share/deploy/drop-ins/pharos-replicate, dst: /usr/lib/systemd/system/pharos-replicate.service.d, type: tree}

  - {dst: /etc/pharos, type: dir}
  - {src: package/pharos.yaml, dst: /etc/pharos/pharos.yaml, type: config|noreplace}
  - {src: package/example.com.zone, dst: /etc/pharos/example.com.zone, type: config|noreplace}
  - {src: package/default, dst: /etc/default/pharos, type: config|noreplace}
  - {src: package/needrestart.conf, dst: /etc/needrestart/conf.d/pharos.conf, type: config|noreplace}

  # The same layout as the repository, so that the paths in documents and messages apply.
  # Minimal systems do not unpack /usr/share/doc.
  - {src: share, dst: /usr/share/pharos, type: tree}
  - {dst: /usr/share/doc/pharos, type: dir}
  - {src: ../../pharos/CHANGELOG.md, dst: /usr/share/doc/pharos/CHANGELOG.md, type: symlink, file_info: {mode: 0777}}
  - {src: ../../pharos/docs, dst: /usr/share/doc/pharos/docs, type: symlink, file_info: {mode: 0777}}
  - {src: ../../pharos/examples, dst: /usr/share/doc/pharos/examples, type: symlink, file_info: {mode: 0777}}
  - {src: man, dst: /usr/share/man/man1, type: tree, packager: deb}

  - {src: completion.bash, dst: /usr/share/bash-completion/completions/pharos}
  - {src: completion.fish, dst: /usr/share/fish/vendor_completions.d/pharos.fish}
  - {src: completion.zsh, dst: /usr/share/zsh/vendor-completions/_pharos, packager: deb}
  - {src: completion.zsh, dst: /usr/share/zsh/site-functions/_pharos, packager: rpm}

  - {src: changelog.gz, dst: /usr/share/doc/pharos/changelog.gz, packager: deb}
  - {src: package/copyright, dst: /usr/share/doc/pharos/copyright, packager: deb}
  - {src: package/lintian-overrides, dst: /usr/share/lintian/overrides/pharos, packager: deb}
  - {src: LICENSE, dst: /usr/share/pharos/LICENSE}
  - {dst: /usr/share/licenses/pharos, type: dir, packager: rpm}
  - {src: LICENSE, dst: /usr/share/licenses/pharos/LICENSE, type: license, packager: rpm}
  # The script build appends the man pages of the rpm: the type doc takes single files only.
