# Uses every key, for the test of docs/config.md.
include: nothing-*.yaml
node: {name: edge-a1, data_dir: /var/lib/pharos, key_file: a1.key, roles: [dns, probe, replicate, plan]}
mode: observe
observe: {compare: [10.1.0.53]}
cluster: {name: prod, port: 7946, stamp_port: 862, store_port: 7948, keys_file: gossip.keys, rejoin_after: 30m, cold_start: wait, vote_ttl: 3s, observers: 2, drills: true}
sites:
  city-a:
    metro: city
    role: production
    networks: [10.1.0.0/16]
    requires: {wan: {icmp: 192.0.2.1}, core: {address: 192.0.2.2, icmp: {size: 56}}}
  city-b: {metro: city}
  remote: {metro: far}
nodes:
  edge-a1: {site: city-a, address: 10.1.0.5, port: 7947, store_port: 7949, public_key: "ed25519:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=", roles: [dns, probe, replicate, plan]}
  edge-b1: {site: city-b, address: 10.2.0.5, roles: [dns, probe, bgp, replicate, plan]}
  edge-r1: {site: remote, address: 10.9.0.5, roles: [dns, probe, replicate, plan], libvirt: "qemu:///system"}
  ns1: {site: city-a, address: 192.0.2.53, listen: 172.16.0.53, exposed: true}
links: {dwdm: {between: [city-a, city-b], kind: dwdm, rtt: 2ms, jitter: 0.5ms, loss: 0.1%, bandwidth: 10Gbit/s}}
alarms: {webhook: "https://chat.example/hook", exec: [/usr/local/bin/page], syslog: local, heartbeat: {url_file: deadman.url}, heartbeat_every: 30s, receivers: {oncall: {alertmanager: "http://192.0.2.9:9093", min_severity: critical}, chat: {slack: {url_file: deadman.url}}}}
audit: {keep: 400d, most: 100000, syslog: "192.0.2.9:514"}
api:
  socket: /run/pharos.sock
  listen: ["[::]:8443"]
  tls: {cert_file: node.crt, key_file: node.key, client_ca_file: ca.crt}
  tokens_file: tokens
  groups: {read: a, operate: b, approve: c, admin: d}
  clients: {read: a, operate: b, approve: c, admin: d}
haproxy_agent: {port: 7947}
dns:
  listen: ["127.0.0.1:53"]
  zones: [{name: shop.example., file: shop.zone, dnssec: {keys: [keys/Kshop.example.+013+29733]}, secondaries: [provider]}]
  secondaries: {provider: {addresses: [198.51.100.53], allow: [198.51.100.0/28], tsig_file: provider.key}}
  updates: {certbot: {tsig_file: certbot.key, txt: [_acme-challenge.shop.example.]}}
  edns_size: 1400
  resolvers: [10.1.0.53, "10.2.0.53:5353"]
  tcp: {max_connections: 100, max_per_source: 10, idle: 5s}
  rate_limit: {responses: 200, exempt: [198.51.100.0/24]}
  threads: 2
  version: pharos
  hide_version: false
  server_id: "{node}"
  nsid: "{node}"
  ecs: {trusted: [10.1.0.53/32]}
defaults: {ttl: 20s}
services:
  failover:
    names: [a.shop.example.]
    steer: failover
    order: roles
    ttl: 30s
    ttl_floor: 1s
    all_down: primary
    min_healthy: 1
    endpoints: [{site: city-a, address: 203.0.113.1, check_address: 10.1.8.1, up_if: any}, {site: remote, address: 198.51.100.1}, {site: remote, host: lb.elb.example}]
    check:
      http:
        url: "https://{address}/"
        method: HEAD
        host: a.shop.example
        headers: {X-Probe: pharos}
        expect: [200]
        body: ready
        tls: {server_name: a.shop.example, ca_file: ca.crt, cert_file: c.crt, key_file: c.key, skip_verify: false}
        follow_redirects: 1
        new_connection: true
        proxy_protocol: v2
      interval: 1s
      timeout: 500ms
      jitter: 10%
      attempts: 2
      fall: 2
      rise: 5
    needs: {databases: [orders], datasets: [uploads]}
    return: {policy: hold, hold: 1m, after_site_loss: same}
  weighted:
    names: [b.shop.example.]
    defaults: false
    steer: weighted
    pick_by: client
    endpoints: [{site: city-a, addresses: [203.0.113.2], weight: 3}]
    check: {tcp: {port: 443, tls: {}, send: a, expect: b, proxy_protocol: v1}}
    return: {policy: ramp, over: 1m}
  reports:
    names: [e.shop.example.]
    follows: {database: orders, role: replica}
    endpoints: [{site: city-a, address: 10.1.0.20}, {site: city-b, address: 10.2.0.20}, {site: remote, address: 10.9.0.20}]
  asked: {names: [c.shop.example.], endpoints: [{site: city-a, address: 203.0.113.3}], check: {dns: {name: shop.example., type: A, port: 53, tcp: true, rcode: NOERROR, answer: [192.0.2.1]}}}
  run: {names: [d.shop.example.], endpoints: [{site: city-a, address: 203.0.113.4}], check: {exec: {argv: [/bin/true]}}}
bgp:
  asn: 65010
  sites: {city-a: {peers: [{address: 10.1.0.1, asn: 65000, password_file: bgp.key, hold: 9s, bfd: 300ms, multihop: true}]}}
  nodes: {edge-b1: {peers: [{address: 10.1.0.1, asn: 65000, source: 10.1.0.6}]}}
  vips: [203.0.113.1]
safety:
  kept: {assert: {service: failover, at_least: 1}}
  gate: {gate: closed}
encryption: {key_file: recovery.key}
stores:
  bucket: {site: city-a, s3: {endpoint: "https://s3.example", bucket: shop, region: eu-1, credentials_file: s3.key, profile: backup, ca_file: ca.crt, style: path}, lock: 30d, lock_mode: governance}
  files: {node: edge-a1, dir: /srv/files}
  far: {site: remote, dir: /srv/far, shared: true}
datasets:
  photos: {from: bucket/photos/, to: [files, far], incremental: 15m, full: "0 2 * * sun", rpo: 30m, deletes: propagate, max_change: 20%, trash: 30d, exclude: [/cache/, "*.tmp"], bandwidth: 80Mbit/s, run_on: edge-a1}
  uploads: {from: bucket/uploads/, to: far}
  vms: {from: {node: edge-a1, path: /srv/images}, to: files, pre: [/bin/snap, make], post: [/bin/snap, remove], retention: {last: 3, hourly: 24, daily: 14, weekly: 8, monthly: 12, yearly: 5}}
  cache: {from: {site: remote, machine: cache-1}, to: bucket/cache, skip_disks: [vdb], checkpoints: false, ready: {tcp: "10.1.8.12:6379"}}
  web: {from: {node: edge-r1, machine: web-1}, to: bucket/web, after: [cache], restore: {node: edge-r1, pool: default, networks: {br-city: br-remote}, cpus: 2, memory: 4GiB, allow: [os/kernel, "qemu:commandline", devices/serial=file]}}
  shared: {from: {site: city-a, path: /srv/shared}, to: bucket/shared}
  wiki: {from: {database: wiki}, to: bucket/wiki, inexact_tables: [wiki.hitcounter]}
  orders: {from: {database: orders}, to: bucket/orders, slot_limit: 20, retention: {daily: 15, log: 14d}, restore: [{node: edge-r1, path: /var/lib/orders, stop: [/bin/server, stop], start: [/bin/server, start]}]}
databases:
  wiki: {engine: mariadb, members: [{site: city-a, dsn_file: wiki.dsn, backup_dsn_file: wiki.dsn}]}
  orders:
    engine: postgresql
    rpo: 5s
    credentials_file: database.credentials
    synchronous: true
    rebuild: [/usr/bin/ssh, "db.{site}", rebuild-postgresql]
    failover: {after: 2s, without_replica: continue, max_per_hour: 3}
    members:
      - {site: city-a, dsn_file: orders-a.dsn, admin_dsn_file: orders-a-admin.dsn, backup_dsn_file: orders-a-backup.dsn, compare_dsn_file: orders-a-compare.dsn}
      - {site: city-b, dsn_file: orders-b.dsn, admin_dsn_file: orders-b-admin.dsn}
      - {site: remote, address: 10.9.0.20, replica: true}
plans:
  to-remote:
    from: [city-a]
    to: remote
    services: [failover]
    datasets: [photos]
    group: city
    rto: 15m
    approvals: 1
    compare: false
    rollback_after: 5m
    timeout: 15m
    drill: {schedule: weekly, node: edge-a1, dir: /srv/drills, gateways: [10.1.8.1/24], start: [/etc/pharos/start-shop, "{dir}"], queries: {}}
    hooks:
      start: {exec: [/etc/pharos/machines, start, "{to}"], undo: [/etc/pharos/machines, stop, "{to}"], timeout: 10m}
      fence: {exec: [/etc/pharos/applications, stop, "{from}"]}
  later: {from: [city-a], to: remote, services: [failover], after: [to-remote]}
