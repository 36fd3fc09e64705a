# Three name servers that answer www.shop.example with a load balancer that works.
# docs/traffic.md sets them up. All nodes have the same files, and each is named like its host.

include: conf.d/*.yaml         # shop.yaml; the guide later adds vip.yaml and certificates.yaml

sites:                         # failover is automatic inside a metro
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}

nodes:                         # replace each key by the output of: pharos cluster key show
  city-a: {site: city-a, address: 10.1.0.5, roles: [dns, probe], public_key: "ed25519:11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}
  city-b: {site: city-b, address: 10.2.0.5, roles: [dns, probe], public_key: "ed25519:PUAXw+hDiVqStwqnTRt+vJyYLM8uxJaMwM1V8Sr0Zgw="}
  remote: {site: remote, address: 10.9.0.5, roles: [dns, probe], public_key: "ed25519:/FHNjmIYoaONpH7QAjDwWAgW7RO6MwOsXeuRFUiQgCU="}

cluster: {keys_file: gossip.keys}

dns:
  listen: ["{address}:53"]
  zones: [{name: shop.example., file: shop.example.zone}]

alarms: {exec: [/usr/bin/logger, -t, pharos]}   # to the journal
