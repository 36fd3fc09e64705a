# The cluster with which the data of a release is recorded. Its keys are test keys, and no secret.
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  edge-a: {site: city-a, address: 127.0.0.1, public_key: "PUBLIC", roles: [dns, probe, replicate, plan]}
  edge-b: {site: city-b, address: 127.0.0.2, public_key: "PUBLIC", roles: [dns, probe, replicate, plan]}
  edge-r: {site: remote, address: 127.0.0.3, public_key: "PUBLIC", roles: [dns, probe, replicate, plan]}
cluster: {name: release, keys_file: gossip.keys}
dns:
  listen: ["{address}:53"]
  zones: [{name: shop.example., file: shop.zone}]
services:
  shop:
    names: [www.shop.example.]
    ttl: 1s
    ttl_floor: 1s
    endpoints: [{site: city-a, address: 127.0.0.1}, {site: city-b, address: 127.0.0.2}, {site: remote, address: 127.0.0.3}]
    check: {tcp: {port: 53}, interval: 500ms, timeout: 400ms, rise: 1, fall: 10}
  mail:
    names: [mail.shop.example.]
    endpoints: [{site: city-a, address: 192.0.2.1}, {site: remote, address: 192.0.2.3}]
encryption: {key_file: recovery.key}
stores:
  city-a: {site: city-a, dir: stores/city-a, shared: true}
  remote: {site: remote, dir: stores/remote, shared: true}
  vault: {dir: stores/vault, shared: true}
databases:
  stock: {engine: mariadb, members: [{site: city-a, dsn_file: stock.dsn, backup_dsn_file: stock.dsn}]}
  orders: {engine: postgresql, members: [{site: city-a, dsn_file: orders.dsn, backup_dsn_file: orders.dsn}]}
datasets:
  photos: {from: city-a/photos/, to: remote, deletes: propagate}
  vms: {from: {node: edge-a, path: images}, to: vault, retention: {last: 10}}
  stock: {from: {database: stock}, to: vault, incremental: daily}
  orders: {from: {database: orders}, to: vault, incremental: daily}
plans:
  to-remote: {from: [city-a, city-b], to: remote, services: [shop], datasets: [photos]}
