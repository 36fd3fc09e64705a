datasets:
  shopdb:
    from: {database: shopdb}
    to: vault
    incremental: daily
    retention: {daily: 15, monthly: 12, log: 14d}
    rpo: 10s
    restore:
      - node: db-a1
        path: /srv/mysql/data
        stop: [/usr/bin/systemctl, stop, mariadb]
        start: [/usr/bin/systemctl, start, mariadb]
      - node: db-r1
        path: /srv/mysql/data
        stop: [/usr/bin/systemctl, stop, mariadb]
        start: [/usr/bin/systemctl, start, mariadb]
