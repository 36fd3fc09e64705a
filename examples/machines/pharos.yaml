# Three virtual machines of libvirt that a plan moves to a remote site and back. All nodes have this file.
# docs/machines.md has the steps that set it up.
#
#   pharos switchover shop --dry-run
#   pharos switchover shop --reason "yearly test"
#   pharos failback shop --reason "end of the test"

node: {name: hv-a1}               # PHAROS_NODE replaces it on each host

sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}

nodes:                            # replace each key by the output of: pharos cluster key new
  edge-a1: {site: city-a, address: 10.1.0.5, roles: [dns, probe, replicate, plan], public_key: "ed25519:11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="}
  edge-b1: {site: city-b, address: 10.2.0.5, roles: [dns, probe], public_key: "ed25519:PUAXw+hDiVqStwqnTRt+vJyYLM8uxJaMwM1V8Sr0Zgw="}
  edge-r1: {site: remote, address: 10.9.0.5, roles: [dns, probe, replicate, plan], public_key: "ed25519:/FHNjmIYoaONpH7QAjDwWAgW7RO6MwOsXeuRFUiQgCU="}
  # A node on each hypervisor.
  hv-a1: {site: city-a, address: 10.1.0.20, roles: [replicate], libvirt: "qemu:///system", public_key: "ed25519:J4EX/BRMcjQPZ9DyMW6Dhs7/vyskKMnFH+98WX8dQm4="}
  hv-r1: {site: remote, address: 10.9.0.20, roles: [replicate], libvirt: "qemu:///system", public_key: "ed25519:7Bcrk61eVjv0kyxw4SRQNMNUZ+8u/U1k6/gZaDRn4r8="}

cluster: {name: shop, keys_file: gossip.keys}

dns:
  zones: [{name: shop.example., file: shop.example.zone}]

services:
  shop:
    names: [www.shop.example.]
    check: {http: {url: "http://{address}/health"}}
    endpoints:                    # a load balancer at each site, with web-1 as its server
      - {site: city-a, address: 203.0.113.10}
      - {site: remote, address: 198.51.100.10}

stores:
  vault: {site: remote, s3: {endpoint: "https://s3.remote.example", bucket: vault, credentials_file: s3.key}}

encryption: {key_file: recovery.key}

# The machines keep their addresses, so br-remote has the subnet of br-city.
datasets:
  cache-1:                        # ready when its guest agent answers
    from: {site: city-a, machine: cache-1}
    to: vault
    incremental: 15m
    restore:
      - {node: hv-a1, pool: default, networks: {br-remote: br-city}}
      - {node: hv-r1, pool: default, networks: {br-city: br-remote}}
  app-1:
    from: {site: city-a, machine: app-1}
    to: vault
    incremental: 15m
    after: [cache-1]
    ready: {tcp: {port: 8080}, address: 10.1.8.12}
    restore:
      - {node: hv-a1, pool: default, networks: {br-remote: br-city}}
      - {node: hv-r1, pool: default, networks: {br-city: br-remote}}
  web-1:
    from: {site: city-a, machine: web-1}
    to: vault
    incremental: 15m
    after: [app-1]
    ready: {http: {url: "http://{address}/health"}, address: 10.1.8.13}
    restore:                      # a failback starts from the definition at remote, so hv-a1 names the full size
      - {node: hv-a1, pool: default, networks: {br-remote: br-city}, cpus: 8, memory: 16GiB}
      - {node: hv-r1, pool: default, networks: {br-city: br-remote}, cpus: 2, memory: 4GiB}

plans:
  shop: {from: [city-a], to: remote, services: [shop], datasets: [cache-1, app-1, web-1], rollback_after: 10m}
