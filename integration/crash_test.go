package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestKilledWhileOrdersAreGiven kills a node with SIGKILL at random moments,
// also while it starts, and starts it again: no order that was acknowledged is
// lost, none is there that nobody gave, and DNS answers by them.
func TestKilledWhileOrdersAreGiven(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem, tier.Seeded)
	t.Parallel()
	kills, seed := tier.Size(5, 50), tier.Seed(t)
	chance := rand.New(rand.NewPCG(uint64(seed), 1))
	const givers = 4
	n := newCrashNode(t, givers)
	var all []*orders
	for i := range givers {
		all = append(all, &orders{node: n, name: fmt.Sprintf("host%d.shop.example.", i)})
	}
	early := 0
	for range kills {
		n.Launch()
		if chance.IntN(4) == 0 {
			early++
			after(t, time.Duration(chance.IntN(60))*time.Millisecond)
			n.Kill()
			n.Launch()
		}
		n.AwaitReady()
		n.check(all)
		ctx, cancel := context.WithCancel(t.Context())
		var giving sync.WaitGroup
		before := acknowledged(all)
		for _, o := range all {
			giving.Go(func() { o.give(ctx) })
		}
		testkit.Until(t, "an acknowledged order", func() bool { return acknowledged(all) > before })
		after(t, time.Duration(50+chance.IntN(700))*time.Millisecond)
		n.Kill()
		cancel()
		giving.Wait()
	}
	n.Start()
	n.check(all)
	n.Kill()

	t.Logf("%d kills and %d more during the start: %d orders acknowledged", kills, early, acknowledged(all))
}

// acknowledged returns the number of orders that the node has acknowledged.
func acknowledged(all []*orders) (n int64) {
	for _, o := range all {
		n += o.acknowledged.Load()
	}
	return n
}

// after is the random moment of a kill.
func after(t *testing.T, d time.Duration) {
	t.Helper()
	select {
	case <-time.After(d):
	case <-t.Context().Done():
		t.Fatal(t.Context().Err())
	}
}

// orders are those about one name, by one giver.
type orders struct {
	node         *crashNode
	name         string
	given        []string // the address that each pins, "" for one that clears; acknowledged or not
	sure         int      // how many of given there are up to the last acknowledged one
	acknowledged atomic.Int64
}

// give gives one order after another until ctx ends. Every fourth clears.
func (o *orders) give(ctx context.Context) {
	for ctx.Err() == nil {
		n := len(o.given) + 1
		args, address := []string{"clear", o.name}, ""
		if n%4 != 0 {
			address = fmt.Sprintf("198.18.%d.%d", n>>8, n&255)
			args = []string{"set", o.name, address, "--unlisted"}
		}
		o.given = append(o.given, address)
		_, err := o.node.pharos(append(append([]string{"override"}, args...), "--reason", fmt.Sprintf("order %d", n))...)
		if err == nil {
			o.sure = len(o.given)
			o.acknowledged.Add(1)
		}
	}
}

// holds says whether a name may be pinned to an address: by the last
// acknowledged order, or by one that was given later and not acknowledged.
func (o *orders) holds(address string) bool {
	if o.sure == 0 && address == "" {
		return true
	}
	return slices.Contains(o.given[max(0, o.sure-1):], address)
}

// crashNode is a node that is killed and started again with the same data.
type crashNode struct {
	*testkit.Node
	t   *testing.T
	dir string
	dns string
}

func newCrashNode(t *testing.T, names int) *crashNode {
	t.Helper()
	dir := t.TempDir()
	n := &crashNode{Node: testkit.NewNode(t, nil, dir, ""), t: t, dir: dir, dns: testkit.FreeAddress(t).String()}
	var list []string
	for i := range names {
		list = append(list, fmt.Sprintf("host%d.shop.example.", i))
	}
	n.write("shop.zone", "$TTL 60\n@ IN SOA ns1 hostmaster 1 3600 600 86400 60\n@ IN NS ns1\nns1 IN A 192.0.2.1\n")
	n.write("pharos.yaml", fmt.Sprintf(`
node: {name: a1, data_dir: %s}
sites: {city-a: {metro: city}}
nodes: {a1: {site: city-a}}
dns: {listen: ["%s"], zones: [{name: shop.example., file: shop.zone}]}
services:
  shop:
    names: [%s]
    endpoints: [{site: city-a, address: 192.0.2.10, check_address: 127.0.0.1}]
    check: {tcp: {port: 1}}
`, filepath.Join(n.dir, "data"), n.dns, strings.Join(list, ", ")))
	return n
}

func (n *crashNode) write(name, text string) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// pharos runs a command on the node.
func (n *crashNode) pharos(args ...string) ([]byte, error) {
	return n.Command(args...).Output()
}

// check compares what the node holds and answers with what it was told.
func (n *crashNode) check(all []*orders) {
	n.t.Helper()
	out, err := n.pharos("override", "list", "-o", "json")
	if err != nil {
		n.t.Fatal(err)
	}
	var list []struct {
		Key      string
		Override struct{ Addresses []string }
	}
	if err := json.Unmarshal(out, &list); err != nil {
		n.t.Fatalf("%v in %s", err, out)
	}
	held := map[string]string{}
	for _, o := range list {
		held[o.Key] = strings.Join(o.Override.Addresses, " ")
	}
	for _, o := range all {
		address := held["name/"+o.name]
		delete(held, "name/"+o.name)
		if !o.holds(address) {
			n.t.Errorf("%s is pinned to %q after a restart; acknowledged was %q, given since %q", o.name, address, o.given[max(0, o.sure-1)], o.given[o.sure:])
		}
		if address == "" {
			address = "192.0.2.10"
		}
		if got := n.ask(o.name); got != address {
			n.t.Errorf("%s answers %s after a restart, its order is %s", o.name, got, address)
		}
	}
	if len(held) > 0 {
		n.t.Errorf("overrides that nobody gave: %v", held)
	}
	if out, err := n.pharos("alarm", "list"); err != nil || strings.Contains(string(out), "disk") {
		n.t.Errorf("alarms after a restart: %v\n%s", err, out)
	}
}

func (n *crashNode) ask(name string) string {
	n.t.Helper()
	c := dns.Client{Timeout: 5 * time.Second}
	r, _, err := c.Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA), n.dns)
	if err != nil || len(r.Answer) != 1 {
		n.t.Fatalf("%s: %v %v", name, r, err)
	}
	return r.Answer[0].(*dns.A).A.String()
}
