datasets:
  shopdb:
    from: {database: shopdb}
    to: vault
    incremental: daily
    retention: {daily: 15, monthly: 12, log: 14d}
    rpo: 10s
    restore:
      - node: db-a1
        path: /var/lib/postgresql/15/main
        stop: [/usr/bin/systemctl, stop, postgresql@15-main]
        start: [/usr/bin/systemctl, start, postgresql@15-main]
      - node: db-r1
        path: /var/lib/postgresql/15/main
        stop: [/usr/bin/systemctl, stop, postgresql@15-main]
        start: [/usr/bin/systemctl, start, postgresql@15-main]
