package cloud

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const powerDNS = "10.0.0.1:5303"

// startPowerDNS serves the steered name as an ALIAS record.
func (w *world) startPowerDNS() {
	w.write(map[string]string{
		"alias.zone": zone(steered, "@ 5 IN ALIAS "+balancer),
		"named.conf": `zone "shop.example" { type master; file "DIR/alias.zone"; };`,
		"pdns.conf":  "launch=bind\nbind-config=DIR/named.conf\nsocket-dir=DIR\nsecurity-poll-suffix=\nexpand-alias=yes\nresolver=" + resolver + "\nlocal-address=" + powerDNS + "\n",
	})
	w.start("pdns_server", "--config-dir="+w.dir)
	testkit.Eventually(w.t, func() error { _, _, err := w.lookUp(powerDNS, steered); return err })
}

// generation returns the four addresses that the load balancer has after n changes.
func generation(n int) (list []string) {
	for i := range 4 {
		list = append(list, fmt.Sprintf("198.18.%d.%d", n, i+1))
	}
	return list
}

// compare runs a customer of Pharos and one of PowerDNS during some events.
func compare(t *testing.T, events func(w *world)) {
	t.Parallel()
	w := newWorld(t)
	w.addAddresses(generation(0)...)
	w.must(w.publish(generation(0)[:2]...))
	w.startPowerDNS()
	w.startNodes("metro: city", cloudFirst)
	w.awaitAnswer(generation(0)[:2]...)

	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	ours, theirs := customer{servers: servers}, customer{servers: []string{powerDNS}}
	var longest time.Duration
	all.Go(func() { ours.run(ctx, w) })
	all.Go(func() { theirs.run(ctx, w) })
	all.Go(func() { longest = w.longestDisagreement(ctx) })
	events(w)
	stop()
	all.Wait()
	t.Logf("failed requests: Pharos %d of %d, PowerDNS %d of %d (%v); the nodes disagreed for at most %v",
		ours.failed, ours.requests, theirs.failed, theirs.requests, theirs.firstErr, longest)
	if ours.failed > 0 || longest > time.Second {
		t.Errorf("expected no failed request, and agreement within 1 s; first error: %v", ours.firstErr)
	}
	w.expectNoFailover()
}

// longestDisagreement returns the longest time in which the answers of the nodes differed, until ctx ends.
func (w *world) longestDisagreement(ctx context.Context) (longest time.Duration) {
	agreed := time.Now()
	for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
		first, _, err := w.lookUp(servers[0], steered)
		if err == nil && w.answers(servers[1], first...) == nil && w.answers(servers[2], first...) == nil {
			agreed = time.Now()
		} else {
			longest = max(longest, time.Since(agreed))
		}
	}
	return longest
}

// TestFiftyChanges replaces all four addresses every 10 s. The old ones work for 30 s more, and DNS has
// another two of the four each second.
func TestFiftyChanges(t *testing.T) {
	tier.Soak(t, 10*time.Minute)
	compare(t, func(w *world) {
		const changes, period, grace = 50, 10, 3 // period in seconds, grace in periods
		tick := time.Tick(time.Second)
		for n := 1; n <= changes+grace+1; n++ {
			addresses := generation(min(n, changes))
			if n <= changes {
				w.addAddresses(addresses...)
			}
			if old := n - 1 - grace; old >= 0 && old < changes {
				w.removeAddresses(generation(old)...)
			}
			for range period {
				rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
				w.must(w.publish(addresses[:2]...))
				<-tick
			}
		}
	})
}

func TestTenMinutesWithoutResolver(t *testing.T) {
	tier.Soak(t, 12*time.Minute)
	compare(t, func(w *world) {
		const alarm = "can't be resolved"
		w.must(w.unbound.Kill())
		time.Sleep(4 * time.Minute)
		if out, _ := w.nodes[0].Run("status", "--verbose"); strings.Contains(out, alarm) {
			t.Errorf("found an alarm after 4 minutes:\n%s", out)
		}
		time.Sleep(6 * time.Minute)
		t.Log(w.awaitOutput(w.nodes[0], alarm, "status", "--verbose"))
		w.startResolver()
		testkit.Until(t, "the alarm is resolved", func() bool {
			out, err := w.nodes[0].Run("status", "--verbose")
			return err == nil && !strings.Contains(out, alarm)
		})
	})
}

// customer keeps an answer for its whole TTL, tries one address of it, and repeats nothing.
type customer struct {
	servers          []string
	requests, failed int
	firstErr         error
}

// run makes up to ten requests a second until ctx ends.
func (c *customer) run(ctx context.Context, w *world) {
	var addresses []string
	var expires time.Time
	for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
		var err error
		if !time.Now().Before(expires) {
			var ttl time.Duration
			addresses, ttl, err = w.lookUp(c.servers[rand.N(len(c.servers))], steered)
			expires = time.Now().Add(ttl)
		}
		if err == nil {
			err = w.get(addresses[rand.N(len(addresses))])
		}
		c.requests++
		if err != nil {
			c.failed++
			if c.firstErr == nil {
				c.firstErr = err
			}
		}
	}
}
