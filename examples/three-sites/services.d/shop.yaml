# The shop uses one site at a time, because it writes to a database.
services:
  shop:
    names: [www.shop.example., shop.example.]
    steer: failover              # the first endpoint that is up, in this order
    ttl: 10s
    ttl_floor: 2s                # while a change is likely
    all_down: last               # if all endpoints are down, keep the last answer and raise an alarm
    endpoints:
      # address is for clients; check_address belongs to the load balancer itself.
      - {site: city-a, address: 203.0.113.10, check_address: 10.1.8.10}
      - {site: city-b, addresses: [203.0.113.20, "2001:db8:b::20"], check_address: 10.2.8.10}
      - {site: remote, address: 198.51.100.10, check_address: 10.9.8.10}
    check:
      http: {url: "https://{address}/healthz", host: www.shop.example, expect: 200}
      interval: 1s
      timeout: 500ms
      fall: 3                    # down after 3 consecutive failures
      rise: 10                   # up after 10 consecutive successes
    needs: {databases: [shopdb]}
    return: {policy: manual}     # return traffic with: pharos return shop

  # Images need no database. All healthy sites share the traffic by weight. A site
  # that returns gets its share gradually.
  images:
    names: [img.shop.example.]
    steer: weighted
    pick_by: client              # a client stays at one site
    ttl: 30s
    min_healthy: 2               # a site is used only if at least 2 of its endpoints are up
    endpoints:
      - {site: city-a, address: 203.0.113.11, weight: 3}
      - {site: city-a, address: 203.0.113.12, weight: 3}
      - {site: city-b, address: 203.0.113.21, weight: 1}
      - {site: city-b, address: 203.0.113.22, weight: 1}
    check:
      tcp: {port: 443, tls: {server_name: img.shop.example}}
    return: {policy: ramp, over: 10m}
