databases:
  shopdb:
    engine: postgresql
    rpo: 5s
    failover: {after: 4s}         # inside the city. The default, 2s, is too short for the overloaded machines of tests
    rebuild: [/usr/bin/ssh, "db.{site}", rebuild-postgresql]
    members:
      - {site: city-a, address: 10.1.0.20}
      - {site: city-b, address: 10.2.0.20}
      - {site: remote, address: 10.9.0.20}
