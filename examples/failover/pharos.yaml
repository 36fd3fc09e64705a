# One node and one service in two data centers. The first address that is up is answered.
#
#   pharos check --config pharos.yaml
#   pharos serve --config pharos.yaml

dns:
  zones: [{name: shop.example., file: shop.example.zone}]
services:
  shop:
    names: [www.shop.example.]
    check: {tcp: {port: 443}}   # only connects: an http check also notices a dead application
    endpoints:
      - {site: city-a, address: 203.0.113.10}
      - {site: city-b, address: 203.0.113.20}
