# One address that both city sites announce to the router. Their nodes need the role bgp.
services:
  api:
    names: [api.shop.example.]
    check: {http: {url: "http://{address}/"}}
    endpoints:
      # A check of the VIP could reach either site, so each has an address for checks.
      - {sites: [city-a, city-b], address: 203.0.113.30, check_address: {city-a: 10.1.0.5, city-b: 10.2.0.5}}
      - {site: remote, address: 10.9.0.5}

bgp:
  asn: 65010
  vips: [203.0.113.30]
  sites:
    city-a: {peers: [{address: 10.1.0.2, asn: 65000}]}
    city-b: {peers: [{address: 10.1.0.2, asn: 65000, multihop: true}]}
