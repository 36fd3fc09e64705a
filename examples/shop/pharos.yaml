# A shop in three centers in two places: two production sites in one city, and a remote
# standby. All nodes have this file. README.md has the steps that set it up.

include: postgresql/shopdb.yaml   # the database: postgresql or mariadb

node: {name: edge-a1}              # PHAROS_NODE replaces it on each host

sites:
  city-a: {metro: city, requires: {wan: {icmp: 192.0.2.1}}}
  city-b: {metro: city, requires: {wan: {icmp: 192.0.2.2}}}
  remote: {metro: far, role: standby, requires: {wan: {icmp: 192.0.2.9}}}

nodes:                            # replace each key by the output of: pharos cluster key new
  edge-a1: {site: city-a, address: 10.1.0.5, roles: [dns, probe, bgp, replicate, plan], public_key: "ed25519:11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}
  edge-b1: {site: city-b, address: 10.2.0.5, roles: [dns, probe, bgp, replicate, plan], public_key: "ed25519:PUAXw+hDiVqStwqnTRt+vJyYLM8uxJaMwM1V8Sr0Zgw="}
  edge-r1: {site: remote, address: 10.9.0.5, roles: [dns, probe, replicate, plan], public_key: "ed25519:/FHNjmIYoaONpH7QAjDwWAgW7RO6MwOsXeuRFUiQgCU="}
  # Second nodes on the edge hosts (pharos-replicate.service): a large backup or drill can't end DNS.
  backup-a1: {site: city-a, address: 10.1.0.5, port: 7947, roles: [replicate], public_key: "ed25519:38lCXk+Wj38MKfAlnPX5rtaFHCu0rYv7hgz+4KskgpI="}
  backup-r1: {site: remote, address: 10.9.0.5, port: 7947, roles: [replicate], public_key: "ed25519:Dx0SdKlDuRQViJFS6JPYDpMnWh/AtlgxtLTNnVgLrvU="}

cluster: {name: shop, keys_file: gossip.keys}

links:
  dwdm: {between: [city-a, city-b], kind: dwdm}
  lease-1: {between: [city-a, remote], kind: leased-line, rtt: 60ms}
  lease-2: {between: [city-b, remote], kind: leased-line, rtt: 60ms}

alarms:
  webhook: "http://192.0.2.100:8080/alarms"

dns:
  zones: [{name: shop.example., file: shop.example.zone}]

services:
  shop:
    names: [www.shop.example.]
    steer: failover
    ttl: 2s
    ttl_floor: 1s
    endpoints:
      - {site: city-a, address: 203.0.113.10, check_address: 10.1.0.5}
      - {site: city-b, address: 203.0.113.20, check_address: 10.2.0.5}
      - {site: remote, address: 198.51.100.10, check_address: 10.9.0.5}
    check: {http: {url: "http://{address}/healthz"}, timeout: 800ms, rise: 3}
    needs: {databases: [shopdb], datasets: [uploads]}
  shopdb:                         # the shop finds the primary by this name
    names: [shopdb.shop.example.]
    follows: {database: shopdb}
    endpoints:
      - {site: city-a, address: 10.1.0.20}
      - {site: city-b, address: 10.2.0.20}
      - {site: remote, address: 10.9.0.20}

bgp:                              # each city site announces its VIP to both core routers
  asn: 65010
  vips: [203.0.113.10, 203.0.113.20]
  sites:
    city-a:
      peers:
        - {address: 10.1.0.2, asn: 65000, password_file: bgp.key}
        - {address: 10.2.0.2, asn: 65000, password_file: bgp.key, multihop: true}
    city-b:
      peers:
        - {address: 10.2.0.2, asn: 65000, password_file: bgp.key}
        - {address: 10.1.0.2, asn: 65000, password_file: bgp.key, multihop: true}

stores:
  files-a: {site: city-a, s3: {endpoint: "http://10.1.0.5:7070", bucket: shop, credentials_file: s3.key}}
  files-b: {site: city-b, s3: {endpoint: "http://10.2.0.5:7070", bucket: shop, credentials_file: s3.key}}
  files-r: {site: remote, s3: {endpoint: "http://10.9.0.5:7070", bucket: shop, credentials_file: s3.key}}
  vault: {site: remote, s3: {endpoint: "http://10.9.0.5:7070", bucket: vault, credentials_file: s3.key}}

encryption: {key_file: recovery.key}

datasets:
  uploads: {from: files-a/uploads/, to: [files-b, files-r], incremental: 10s, rpo: 1m}
  uploads-backup: {from: {node: backup-a1, path: /srv/s3/shop/uploads}, to: vault, incremental: hourly, rpo: 2h}
  shopdb: {from: {database: shopdb}, to: vault, incremental: daily, retention: {daily: 15, monthly: 12, log: 14d}, rpo: 10s}

plans:
  to-remote: {from: [city-a, city-b], to: remote, services: [shop], rto: 15m,
    # pharos drill to-remote. Add "schedule: weekly" after it has passed.
    drill: {node: backup-r1, dir: /srv/drills, start: [/etc/pharos/start-shop, "{dir}"], queries: {shopdb: "SELECT count(*) > 0 FROM orders WHERE id > 0"}}}
