# Restores instead of copies: see README.md. The backup of the database is in ENGINE/restores.yaml.

nodes:                            # on the database hosts; replace the keys as in pharos.yaml
  db-a1: {site: city-a, address: 10.1.0.20, roles: [replicate], public_key: "ed25519:J4EX/BRMcjQPZ9DyMW6Dhs7/vyskKMnFH+98WX8dQm4="}
  db-r1: {site: remote, address: 10.9.0.20, roles: [replicate], public_key: "ed25519:7Bcrk61eVjv0kyxw4SRQNMNUZ+8u/U1k6/gZaDRn4r8="}

datasets:
  uploads-backup:
    from: {node: backup-a1, path: /srv/s3/shop/uploads}
    to: vault
    incremental: 10s
    retention: {last: 360, hourly: 24, daily: 14}
    rpo: 1m
    restore:                      # no stop, start or hook: the shop writes no file while the database is fenced
      - {node: backup-a1, path: /srv/s3/shop/uploads}
      - {node: backup-r1, path: /srv/s3/shop/uploads}

plans:
  to-remote: {from: [city-a], to: remote, services: [shop], datasets: [uploads-backup, shopdb], rto: 1h, rollback_after: 30m}
  repair: {from: [city-a], to: city-a, services: [shop], datasets: [uploads-backup, shopdb], rto: 1h}
