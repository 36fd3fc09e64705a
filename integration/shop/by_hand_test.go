package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// privateKey is in the first line of such a file.
const privateKey = "PRIVATE KEY-----"

// TestSetupByHand runs the commands of docs/by-hand.md, and expects the output that the page shows.
func TestSetupByHand(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	t.Parallel()
	r := newReader(t, lab.Default())
	secretsOfDebian := r.filesWith(r.sites[0], privateKey)
	printed := 0 // bytes of the customer's output before the last event
	r.read(t, r.document("docs/by-hand.md"), func(i instruction) error {
		if i.action == "on" || i.action == "power off" {
			printed = len(r.customerOutput())
		}
		return r.followWithCustomer(i, printed)
	})
	r.checkOrders(t)
	// That server has been rebuilt. Outside of its unit, a restore in place could not stop it.
	r.must(r.pasteOn([]string{"city-a"}, "systemctl is-active postgresql@15-main"))
	for _, s := range r.sites {
		files := slices.DeleteFunc(r.filesWith(s, r.secrets(s)...), func(f string) bool { return slices.Contains(secretsOfDebian, f) })
		if expected := map[string]int{"city-a": 7, "city-b": 7, "remote": 8}[s.name]; len(files) != expected {
			t.Errorf("%s: found secrets in %q, expected the %d files that the page names", s.name, files, expected)
		}
	}
}

// followWithCustomer carries out one instruction of docs/by-hand.md. It ignores the first bytes of the customer's output.
func (r *reader) followWithCustomer(i instruction, printed int) error {
	switch i.action {
	case "customer on":
		return r.pasteOn(i.hosts, fmt.Sprintf("setsid bash -c '%s' </dev/null &>/dev/null & echo $! >/run/customer", i.block))
	case "the customer prints":
		return testkit.Poll{}.Until(func() error { return testkit.Shows(r.customerOutput()[printed:], i.block) })
	case "the customer stops":
		return r.pasteOn([]string{"remote"}, "kill -- -$(cat /run/customer)")
	case "power off":
		s, err := r.site(i.hosts[0])
		if err != nil {
			return err
		}
		return r.powerOff([]*site{s})
	case "power on":
		clear(r.dark)
		r.setCables()
		err := r.pasteOn(i.hosts, "systemctl start shop pharos")
		r.startDatabase(r.hosts[i.hosts[0]])
		return err
	}
	return r.follow(i)
}

func (r *reader) customerOutput() string {
	text, _ := os.ReadFile(r.sites[2].edge.Path("/root/orders.log")) // it is missing until the customer starts
	return string(text)
}

// checkOrders looks for the row and the file of each acknowledged order at city-a. It does not rely on
// the count of the page.
func (r *reader) checkOrders(t *testing.T) {
	rows, err := run(r.sites[0].edge, `sudo -iu postgres psql -At shop -c 'SELECT id FROM orders'`)
	files, failed := r.app.readFiles(r.sites[0].edge.Path("/srv/shop/uploads"))
	r.must(errors.Join(err, failed))
	acknowledged := regexp.MustCompile(`(?m)^(\d+) \{`).FindAllStringSubmatch(r.customerOutput(), -1)
	for _, order := range acknowledged {
		hasFile := slices.ContainsFunc(files, func(id int) bool { return fmt.Sprint(id) == order[1] })
		if hasRow := slices.Contains(strings.Fields(rows), order[1]); !hasRow || !hasFile {
			t.Errorf("order %s: found its row: %t, and its file: %t", order[1], hasRow, hasFile)
		}
	}
	if len(acknowledged) == 0 {
		t.Error("found no acknowledged order")
	}
}

// secrets returns the passwords and the keys of a node, and the mark of other private keys.
func (r *reader) secrets(s *site) []string {
	out, err := run(s.edge, `sed -n s/^DATABASE_PASSWORD=//p /etc/default/shop; cat /etc/pharos/gossip.keys /var/lib/pharos*/node.key
		grep ^AGE /etc/pharos/recovery.key
		awk '/^(monitor|admin|backup|replication) / {print $3}' /etc/pharos/shopdb.credentials; cut -d: -f5 ~postgres/.pgpass`)
	r.must(err)
	return append(strings.Fields(out), privateKey)
}

// filesWith returns the files of a host that have one of some texts.
func (r *reader) filesWith(s *site, texts ...string) []string {
	// A file of a running server may vanish meanwhile.
	out, _ := run(s.edge, "grep -rlsF -D skip '"+strings.Join(texts, "\n")+"' /etc /root /srv /var/lib /var/log")
	if out == "" {
		r.t.Fatalf("%s: found no secret, expected at least the host keys of SSH", s.name)
	}
	return strings.Fields(out)
}
