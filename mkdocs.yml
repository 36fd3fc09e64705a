# The site of the documents: make docs builds it. The navigation follows docs/README.md.
site_name: Pharos
site_dir: .cache/site
use_directory_urls: false # so that relative paths are the same as in the repository
hooks: [.ci/mkdocs_hooks.py]

extra:
  # Not repo_url, with which each page would load statistics from GitHub.
  repository: https://github.com/scloudstack/pharos

theme:
  name: material
  font: false # it would be loaded from another host

plugins: [search]

markdown_extensions:
  - toc: {permalink: true}
  - pymdownx.superfences # code blocks in lists

nav:
  - Contents: README.md
  - First steps:
      - traffic.md
      - tour.md
      - tutorial.md
      - by-hand.md
  - Guides:
      - Run a cluster: [install.md, doctor.md, cluster.md, upgrade.md, sandbox.md]
      - Steer traffic: [overrides.md, delegation.md, internet.md, public-domain.md, move-signed-domain.md, secondaries.md, dnssec.md, certificates.md, bgp.md]
      - Protect a database: [databases.md, failover.md, connecting.md, compare.md]
      - Protect files, and keep backups: [replication.md, recovery.md, locked-copies.md]
      - machines.md
      - plans.md
      - cloud.md
      - approvals.md
      - drills.md
      - Watch it all: [dashboard.md, monitoring.md, links.md]
  - Runbooks:
      - Something is wrong now: runbooks/README.md
      - runbooks/production-site-lost.md
      - runbooks/both-sites-lost.md
      - runbooks/planned-move.md
      - runbooks/paused-run.md
      - runbooks/data-deleted-or-encrypted.md
      - runbooks/only-the-copy-is-left.md
      - runbooks/order-by-mistake.md
      - runbooks/stolen-node.md
      - runbooks/drill.md
  - Reference:
      - Terms and rules: [glossary.md, how-it-decides.md]
      - Settings and files: [config.md, operations.md]
      - For programs: [alarms.md, metrics.md, roles.md]
      - Evidence: [known-issues.md, field-tests.md, security.md, other-tools.md, measurements.md, sizes.md]
      - For contributors: [code.md, lab.md, shop.md]
  - Details of the guides:
      - Run a cluster: [reference/doctor.md, reference/cluster.md, reference/sandbox.md]
      - Steer traffic: [reference/internet.md, reference/secondaries.md, reference/dnssec.md, reference/bgp.md]
      - Protect a database: [reference/databases.md, reference/failover.md, reference/compare.md]
      - Protect files and machines: [reference/replication.md, reference/recovery.md, reference/locked-copies.md, reference/machines.md]
      - Survive the loss of a city: [reference/plans.md, reference/cloud.md, reference/approvals.md, reference/drills.md]
      - Watch it all: [reference/dashboard.md, reference/monitoring.md, reference/links.md]
