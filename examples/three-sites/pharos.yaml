# Three sites: two data centers in one city share the traffic. A remote one takes
# over on an operator's order. All nodes have the same files. Only the name of the
# node differs: set it with --node, with PHAROS_NODE, or below.
#
#   pharos check --config pharos.yaml
#   pharos serve --config pharos.yaml --node edge-a1

include: services.d/*.yaml     # for example one file per team

node:
  name: edge-a1
  data_dir: /var/lib/pharos    # moves, orders, health and the last valid zones

# Failover inside a metro is automatic. Only an operator sends traffic to another
# metro or to a standby site.
sites:
  city-a:
    metro: city
    role: production
    networks: [10.1.0.0/16, "2001:db8:a::/48"]   # networks of its clients, for steer: nearest
    requires:                                    # if one of these fails, the whole site is down;
      wan: {icmp: 192.0.2.1}                     # only the site's own nodes check them
      core: {icmp: 10.1.0.1}
  city-b:
    metro: city
    networks: [10.2.0.0/16, "2001:db8:b::/48"]
    requires:
      wan: {icmp: 192.0.2.9}
      core: {icmp: 10.2.0.1}
  remote:
    metro: far
    role: standby
    networks: [10.9.0.0/16]
    requires:
      wan: {tcp: "192.0.2.17:179", interval: 2s, timeout: 1s}

nodes:
  edge-a1: {site: city-a, address: 10.1.0.5, roles: [dns, probe, plan], public_key: "ed25519:11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}  # pharos cluster key show
  edge-b1: {site: city-b, address: 10.2.0.5, roles: [dns, probe, plan], public_key: "ed25519:PUAXw+hDiVqStwqnTRt+vJyYLM8uxJaMwM1V8Sr0Zgw="}
  edge-r1: {site: remote, address: 10.9.0.5, roles: [dns, probe, plan], public_key: "ed25519:/FHNjmIYoaONpH7QAjDwWAgW7RO6MwOsXeuRFUiQgCU="}

links:
  dwdm: {between: [city-a, city-b], kind: dwdm, rtt: 2ms, loss: 0.1%}
  lease-1: {between: [city-a, remote], kind: leased-line, rtt: 40ms, bandwidth: 1Gbit/s}
  lease-2: {between: [city-b, remote], kind: leased-line, rtt: 40ms, bandwidth: 1Gbit/s}

cluster:
  name: prod
  # The same keys on all nodes: create them once with (umask 077; pharos cluster gossip-key new > gossip.keys),
  # and copy the file.
  keys_file: /etc/pharos/gossip.keys
  rejoin_after: 10m            # a node that was down for longer waits for peers before it answers
  cold_start: wait

# Only a plan or an operator promotes a replica of this database. To fail it over
# inside the city automatically, add failover and rebuild: see docs/failover.md.
databases:
  shopdb:
    engine: postgresql
    rpo: 5s
    members:
      - {site: city-a, address: 10.1.0.20}
      - {site: city-b, address: 10.2.0.20}
      - {site: remote, address: 10.9.0.20}

# Moves the shop with its database to the remote site: pharos switchover to-remote, or
# pharos failover to-remote after a loss.
plans:
  to-remote: {from: [city-a, city-b], to: remote, services: [shop], rto: 15m}

# Rules for operator orders. They never stop a failover from an endpoint that is
# down to one that is up.
safety:
  shop-in-service: {assert: {service: shop, at_least: 1}}
  change-freeze: {gate: open}  # pharos gate close change-freeze

# The Unix socket in data_dir is always open. This section adds HTTPS.
api:
  listen: ["[::]:8443"]
  tls:
    cert_file: /etc/pharos/tls/node.crt
    key_file: /etc/pharos/tls/node.key
    client_ca_file: /etc/pharos/tls/clients-ca.crt
  tokens_file: /etc/pharos/tokens
  groups: {read: netview, operate: netops, approve: netlead}        # Unix groups, for the socket
  clients: {read: [grafana.example], admin: [alice@example, bob@example]}  # common names of client certificates

dns:
  listen: [0.0.0.0:53, "[::]:53"]
  zones:
    - {name: shop.example., file: zones/shop.example.zone}
  server_id: "{node}"          # dig CH TXT id.server
  nsid: "{node}"
  hide_version: true
  ecs: {trusted: [10.1.0.53/32, 10.2.0.53/32]}   # resolvers that send the network of their client
