# MediaWiki on three hosts: see docs/tutorial.md. The role replaces "ansible:NODE" by the public key of that node.

sites:                         # failover is automatic inside a metro
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}

nodes:
  city-a: {site: city-a, address: 10.1.0.5, roles: [dns, probe, replicate, plan], public_key: "ansible:city-a"}
  city-b: {site: city-b, address: 10.2.0.5, roles: [dns, probe, replicate, plan], public_key: "ansible:city-b"}
  remote: {site: remote, address: 10.9.0.5, roles: [dns, probe, replicate, plan], public_key: "ansible:remote"}
  # A second node on the same host, so that backups and drills can't take memory from DNS.
  backup: {site: remote, address: 10.9.0.5, port: 7947, store_port: 7949, roles: [replicate], public_key: "ansible:backup"}
  # These run as the user mysql, so that they can restore the database.
  data-a: {site: city-a, address: 10.1.0.5, port: 7947, roles: [replicate], public_key: "ansible:data-a"}
  data-b: {site: city-b, address: 10.2.0.5, port: 7947, roles: [replicate], public_key: "ansible:data-b"}

cluster: {keys_file: gossip.keys}
dns: {listen: ["{address}:53"], zones: [{name: wiki.example., file: wiki.example.zone}]}
alarms: {exec: [/usr/bin/logger, -t, pharos]}   # to the journal

services:
  wiki:                        # readers get the address of a site that passes the check
    names: [www.wiki.example.]
    ttl: 5s
    check: {http: {url: "http://{address}/mediawiki/resources/assets/wiki.png"}, interval: 5s}
    endpoints: [{site: city-a, address: 10.1.0.5}, {site: city-b, address: 10.2.0.5}, {site: remote, address: 10.9.0.5}]
    needs: {databases: [wikidb], datasets: [uploads]}
  wikidb:                      # the wiki gets the address of the primary
    names: [wikidb.wiki.example.]
    follows: {database: wikidb}
    endpoints: [{site: city-a, address: 10.1.0.5}, {site: city-b, address: 10.2.0.5}, {site: remote, address: 10.9.0.5}]

databases:
  wikidb:
    engine: mariadb
    members: [{site: city-a, address: 10.1.0.5}, {site: city-b, address: 10.2.0.5}, {site: remote, address: 10.9.0.5}]
    failover: {after: 20s}     # the default, 2s, is too short for small or emulated machines
    rebuild: [/usr/bin/ssh, "wikidb.{site}", rebuild-mariadb]   # turns a former primary into a replica
    rpo: 1m                    # an alarm is raised if a failover would lose more

stores:
  files-a: {node: city-a, dir: /var/lib/mediawiki/images}
  files-b: {node: city-b, dir: /var/lib/mediawiki/images}
  files-r: {node: remote, dir: /var/lib/mediawiki/images}
  vault: {node: backup, dir: /srv/vault}
encryption: {key_file: recovery.key}

datasets:
  uploads: {from: files-a, to: [files-b, files-r], incremental: 20s, rpo: 5m}   # from the site that serves the wiki
  uploads-backup:
    from: {node: backup, path: /var/lib/mediawiki/images}
    to: vault
    incremental: hourly
    restore:                   # the places at which a restore replaces the live data
      - {node: city-a, path: /var/lib/mediawiki/images, stop: [/usr/bin/systemctl, stop, apache2], start: [/usr/bin/systemctl, start, apache2]}
      - {node: city-b, path: /var/lib/mediawiki/images, stop: [/usr/bin/systemctl, stop, apache2], start: [/usr/bin/systemctl, start, apache2]}
  wikidb:
    from: {database: wikidb}
    to: vault
    incremental: daily
    retention: {daily: 15, monthly: 12, log: 14d}
    restore:
      - {node: data-a, path: /srv/mysql/data, stop: [/usr/bin/systemctl, stop, mariadb], start: [/usr/bin/systemctl, start, mariadb]}
      - {node: data-b, path: /srv/mysql/data, stop: [/usr/bin/systemctl, stop, mariadb], start: [/usr/bin/systemctl, start, mariadb]}

plans:
  to-remote:
    {from: [city-a, city-b], to: remote, services: [wiki], rto: 15m, drill: {node: backup, dir: /srv/drills, start: [/etc/pharos/start-wiki]}}
  repair:                      # returns the database and the uploads to an earlier time, at the site that serves the wiki
    {from: [city-a, city-b], to: city-a, services: [wiki], datasets: [wikidb, uploads-backup]}
