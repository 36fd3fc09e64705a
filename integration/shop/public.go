package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/scloudstack/pharos/integration/testkit"
)

// publish signs the zone, and makes Knot on the Internet its secondary. The resolver of the customer
// then asks only Knot, and rejects answers that it can't validate.
func (n *night) publish([]string) error {
	if err := n.step(n.internet, nil, "zone keys"); err != nil {
		return err
	}
	if err := n.forSites(n.sites, func(s *site) error { return n.step(s.edge, s, "public zone") }); err != nil {
		return err
	}
	var nodes []string
	for _, s := range n.sites {
		nodes = append(nodes, s.edge.Address.String())
	}
	knot := fmt.Sprintf(`server:
  listen: %[1]s
  rundir: /var/tmp
database:
  storage: /var/tmp
key:
  - id: provider
    algorithm: hmac-sha256
    secret: SECRET
remote:
  - id: nodes
    address: [%[2]s]
    via: %[1]s
    key: provider
acl:
  - id: nodes
    remote: nodes
    action: notify
zone:
  - domain: shop.example
    storage: /var/tmp
    master: nodes
    acl: nodes
`, webhook.Addr(), strings.Join(nodes, ", "))
	unbound := fmt.Sprintf(`server:
  interface: 127.0.0.1
  trust-anchor-file: /etc/unbound/shop.key
  do-ip6: no
  use-syslog: no
  username: ""
  chroot: ""
stub-zone:
  name: shop.example
  stub-addr: %s
`, webhook.Addr())
	if err := os.WriteFile(n.internet.Path("/etc/knot/knot.conf"), []byte(knot), 0o600); err != nil {
		return err
	}
	_, err := run(n.internet, "cd "+n.lab.Dir()+`/examples/shop
		sed -i "s|SECRET|$(grep secret provider.key | cut -d '"' -f 2)|" /etc/knot/knot.conf
		cp Kshop.example.*.key /etc/unbound/shop.key
		systemctl start knot`)
	if err == nil {
		err = n.awaitAnswer(webhook.Addr().String(), "RRSIG")
	}
	if err != nil {
		return err
	}
	err = os.WriteFile(n.internet.Path("/etc/unbound/unbound.conf"), []byte(unbound), 0o644)
	_, reloaded := run(n.internet, "kill -HUP $(cat /run/unbound.pid)")
	if err = errors.Join(err, reloaded); err != nil {
		return err
	}
	return n.awaitAnswer("127.0.0.1", "flags:.* ad")
}

// awaitAnswer waits until the output of dig for the name of the shop matches a pattern.
func (n *night) awaitAnswer(server, pattern string) error {
	return testkit.Poll{}.Until(func() error {
		_, err := run(n.internet, fmt.Sprintf("dig +dnssec @%s %s | grep '%s'", server, name, pattern))
		return err
	})
}
