# The configuration of Pharos. /usr/share/pharos/docs/config.md describes every key,
# and /usr/share/pharos/examples has larger configurations.
#
#   sudo -u pharos pharos check          finds errors
#   sudo systemctl enable --now pharos   starts the node
#   dig @127.0.0.1 www.example.com       asks it
#   sudo systemctl reload pharos         applies a change
#
# For a cluster, move this file away and run: sudo pharos cluster init ADDRESS...

dns:
  # Only this host gets answers. Add the addresses at which resolvers reach it.
  # 0.0.0.0:53 stands for all, but fails beside systemd-resolved, which uses 127.0.0.53:53.
  listen: [127.0.0.1:53]
  zones:
    # Paths are relative to this file.
    - {name: example.com., file: example.com.zone}

# A service is answered with the first endpoint that passes its health check.
# Delete the record of www from the zone file when you enable this one.
#services:
#  www:
#    names: [www.example.com.]
#    check: {http: {url: "https://{address}/", host: www.example.com, expect: 200-399}}
#    endpoints:
#      - {site: city-a, address: 192.0.2.10}
#      - {site: city-b, address: 192.0.2.20}
