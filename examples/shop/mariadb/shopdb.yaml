databases:
  shopdb:
    engine: mariadb
    rpo: 5s
    failover: {after: 4s}         # inside the city. The default, 2s, is too short for the overloaded machines of tests
    rebuild: [/usr/bin/ssh, "db.{site}", rebuild-mariadb]
    members:
      - {site: city-a, dsn_file: shopdb-1.dsn, admin_dsn_file: shopdb-1-admin.dsn, backup_dsn_file: shopdb-1-backup.dsn}
      - {site: city-b, dsn_file: shopdb-2.dsn, admin_dsn_file: shopdb-2-admin.dsn, backup_dsn_file: shopdb-2-backup.dsn}
      - {site: remote, dsn_file: shopdb-9.dsn, admin_dsn_file: shopdb-9-admin.dsn, backup_dsn_file: shopdb-9-backup.dsn}
