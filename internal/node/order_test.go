package node

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// The audit record of an order that declares several sites lost contains all of them.
func TestAuditOfOrderForSeveralSites(t *testing.T) {
	o := policy.Order{Kind: policy.KindSiteLost, Key: "city-a", Author: "ann", Reason: "flood"}
	r := orderRecord(o, policy.Preview{Entries: []policy.Entry{{Kind: policy.KindSiteLost, Key: "city-a"}, {Kind: policy.KindSiteLost, Key: "city-b"}}})
	if want := "site lost city-a, city-b"; r.Subject != want || r.Who != "ann" || r.Why != "flood" {
		t.Errorf("%+v, want %s", r, want)
	}
}

// blockDisk has the disk write nothing until release.
func (r *rig) blockDisk() (release func()) {
	r.t.Helper()
	written := make(chan struct{}, 1) // later, audit records of the start would count as waiting orders
	if _, err := r.node.loop.query(r.t.Context(), func(l *loop, _ time.Time) struct{} {
		l.flushAudit(written)
		return struct{}{}
	}); err != nil {
		r.t.Fatal(err)
	}
	<-written
	blocked, end := make(chan struct{}), make(chan struct{})
	r.node.disk.Store(nil, func(error) { close(blocked); <-end }) // on the disk's goroutine
	<-blocked
	release = sync.OnceFunc(func() { close(end) })
	r.t.Cleanup(release)
	return release
}

// ordersOnRecord are the orders in the audit, the newest first.
func (r *rig) ordersOnRecord() []string {
	r.t.Helper()
	page, err := r.node.Audit(r.t.Context(), api.AuditQuery{Kind: "order", Limit: 100})
	if err != nil {
		r.t.Fatal(err)
	}
	list := []string{}
	for _, a := range page.Records {
		list = append(list, a.Subject)
	}
	return list
}

// flushDisk waits until the disk has done all that it was given, and then the records of that.
func (r *rig) flushDisk() {
	r.t.Helper()
	for range 2 {
		done := make(chan struct{})
		r.node.disk.Store(nil, func(error) { close(done) })
		<-done
	}
}

// An order that was applied in memory is not applied or recorded again when the disk stores it
// later.
func TestVolatileOrderStoredLate(t *testing.T) {
	tier.System(t)
	t.Parallel()
	r := newRig(t)
	r.opt.Volatile = true
	r.start()
	release := r.blockDisk()
	o := policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}}
	asked := time.Now()
	result, err := r.order(o)
	if want := "in effect, but only in memory until the disk is writable again (the disk has not answered for 5s); a restart before that loses the order"; err != nil || result.Partial != want {
		t.Errorf("%+v, %v, want %s", result, err, want)
	}
	testkit.InTime(t, "the order, which must wait for the disk only once,", asked, time.Since(asked), 2*orderWait-1)
	r.wantAnswer(addrB)
	release()
	r.flushDisk()
	if diff := cmp.Diff([]string{"override set service shop site city-b"}, r.ordersOnRecord()); diff != "" {
		t.Error(diff)
	}
	r.restart()
	r.wantAnswer(addrB)
}

// A restart restores an order that was only in memory here, if other nodes have stored it.
func TestVolatileOrderRestoredByPeers(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	a := c["a1"]
	a.opt.Volatile = true
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	a.blockDisk()
	result, err := a.order(policy.Order{Kind: policy.KindDrain, Key: "site/city-b"})
	if err != nil || !strings.Contains(result.Partial, "; a restart before that restores the order from b1, r1") {
		t.Errorf("%+v, %v", result, err)
	}
}

// If the client disconnects while the disk is slow, the order is not accepted in memory. It takes
// effect once, when the disk has stored it.
func TestCanceledOrder(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.opt.Volatile = true
	r.start()
	release := r.blockDisk()
	ctx, cancel := context.WithCancel(t.Context())
	answer := make(chan error, 1)
	go func() {
		o := policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}, Author: "root", Reason: "test"}
		_, err := r.node.Order(ctx, o, api.OrderOptions{Caller: api.Caller{Role: api.Approve}, Wait: api.WaitLocal, WaitFor: api.DefaultWaitFor})
		answer <- err
	}()
	testkit.Until(t, "the order waits for the disk", func() bool { return r.node.disk.State().Orders > 0 })
	cancel()
	if err := <-answer; !errors.Is(err, context.Canceled) || errors.Is(err, api.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
	r.wantAnswer(addrA)
	release()
	testkit.Until(t, "the order counts", func() bool { return r.answer() == addrB })
	r.flushDisk()
	if diff := cmp.Diff([]string{"override set service shop site city-b"}, r.ordersOnRecord()); diff != "" {
		t.Error(diff)
	}
}

func TestReasonsForMissingAcks(t *testing.T) {
	now := time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)
	h := orderAcks{now: now, ttl: 3 * time.Second, peers: []cluster.Peer{
		{Node: "speaks", Up: true, Heard: now.Add(-time.Second)},
		{Node: "joined", Up: true},
		{Node: "died", Up: true, Heard: now.Add(-6 * time.Second)}, // the membership has not noticed yet
		{Node: "back", Heard: now.Add(-time.Second)},               // nor that this one is heard again
		{Node: "gone", Heard: now.Add(-time.Minute)},
		{Node: "never"},
	}}
	for id, want := range map[policy.NodeID]string{
		"speaks": "reachable, not confirmed yet", "back": "reachable, not confirmed yet", "joined": "reachable, not confirmed yet", "died": "unreachable for 6s", "gone": "unreachable for 1m",
		"never": "never reached", "unknown": "no public_key in the configuration",
	} {
		if got := h.missingReason(id); got != want {
			t.Errorf("%s: got %q, want %q", id, got, want)
		}
	}
	for i, want := range []bool{true, true, true, true, false, false} {
		one := orderAcks{now: h.now, ttl: h.ttl, peers: h.peers[i : i+1]}
		if got := len(one.awaited(api.WaitReachable)) > 0; got != want {
			t.Errorf("an order waits for %s: %t, want %t", h.peers[i].Node, got, want)
		}
	}
}

// An order with the digest of its dry run is rejected if its effect has changed since.
func TestOrderNeedsTheExpectedEffect(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	o := policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}, Author: "ann", Reason: "test"}
	options := api.OrderOptions{Caller: api.Caller{Role: api.Approve}, Wait: api.WaitLocal, WaitFor: time.Second, Expect: "another effect"}
	if _, err := r.node.Order(t.Context(), o, options); !errors.Is(err, api.ErrConflict) {
		t.Errorf("another effect: %v", err)
	}
	preview, err := r.node.Order(t.Context(), o, api.OrderOptions{DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	options.Expect = api.EffectDigest(preview.Preview)
	if _, err := r.node.Order(t.Context(), o, options); err != nil {
		t.Errorf("the effect of the dry run: %v", err)
	}

	// The answers stay the same, but the override of another operator would be replaced.
	if preview, err = r.node.Order(t.Context(), o, api.OrderOptions{DryRun: true}); err != nil || len(preview.Preview.Replaced) != 1 {
		t.Fatalf("replaces %+v, %v; want the first override", preview.Preview.Replaced, err)
	}
	other := o
	other.Author, options.Expect = "bob", ""
	if _, err := r.node.Order(t.Context(), other, options); err != nil {
		t.Fatal(err)
	}
	options.Expect = api.EffectDigest(preview.Preview)
	if _, err := r.node.Order(t.Context(), o, options); !errors.Is(err, api.ErrConflict) {
		t.Errorf("after the order of another operator: %v", err)
	}
}

// The node checks the role by the effect of an order, for each front end.
func TestOverrideToAnotherMetroNeedsApproval(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	give := func(role api.Role, dryRun bool, to api.OverrideBody) (api.OrderResult, error) {
		request := api.OrderRequest{Kind: policy.KindOverride, Key: "all", Override: &to, Reason: "test", DryRun: dryRun}
		return api.GiveOrder(t.Context(), r.node, api.Caller{Author: "ann", Role: role}, request)
	}
	if _, err := give(api.Operate, false, api.OverrideBody{Site: "city-b"}); err != nil {
		t.Fatal(err)
	}
	for _, to := range []api.OverrideBody{
		{Site: "remote"},
		{Addresses: []netip.Addr{netip.MustParseAddr(addrR)}},
		{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Unlisted: true},
	} {
		if res, err := give(api.Operate, true, to); err != nil || res.Preview.Role != api.Approve {
			t.Errorf("dry run to %+v: found the role %s, %v", to, res.Preview.Role, err)
		}
		if _, err := give(api.Operate, false, to); err == nil || api.ToError(err).Status != http.StatusForbidden {
			t.Errorf("to %+v: found %v, expected status 403", to, err)
		}
		r.wantAnswer(addrB)
	}
	if _, err := give(api.Approve, false, api.OverrideBody{Site: "remote"}); err != nil {
		t.Fatal(err)
	}
	r.wantAnswer(addrR)
}
