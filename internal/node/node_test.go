package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
)

func TestFailoverAndReturn(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := newRig(t)
	r.start()
	r.wantAnswer(addrA)
	if got := liveText(r.ask("mail.shop.example.", dns.TypeA), dns.TypeA); got != "192.0.2.25" {
		t.Errorf("static data answers %s", got)
	}

	before := r.cityA.asks.Load()
	r.cityA.down.Store(true)
	testkit.Until(t, "city-b answers", func() bool { return r.answer() == addrB })
	if asks := r.cityA.asks.Load() - before; asks < rigFall {
		t.Errorf("failover after %d checks, want %d at least", asks, rigFall)
	}
	for range 20 {
		r.wantAnswer(addrB)
	}

	before = r.cityA.asks.Load()
	r.cityA.down.Store(false)
	testkit.Until(t, "city-a answers again", func() bool { return r.answer() == addrA })
	if asks := r.cityA.asks.Load() - before; asks < rigRise {
		t.Errorf("city-a is back after %d checks, want %d at least", asks, rigRise)
	}
}

func TestFirstAnswerUsesHealth(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.cityA.down.Store(true)
	r.start()
	r.wantAnswer(addrB)
}

func TestOverrideSurvivesRestart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	dry, err := r.node.Order(t.Context(), policy.Order{
		Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}, Author: "root", Reason: "test",
	}, api.OrderOptions{DryRun: true})
	if err != nil || len(dry.Preview.Names) != 1 || !dry.Preview.Names[0].Changed {
		t.Errorf("the dry run says %+v, %v", dry, err)
	}
	r.wantAnswer(addrA)
	for range 5 {
		r.override("city-b")
		r.wantAnswer(addrB)
		if _, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Clear: true}); err != nil {
			t.Fatal(err)
		}
		r.wantAnswer(addrA)
	}
	r.override("city-b")
	r.restart()
	r.wantAnswer(addrB)
	if got := r.status().Decision.Overrides; len(got) != 1 || got[0].Reason != "test" || got[0].Author != "root" {
		t.Errorf("overrides after a restart: %+v", got)
	}
}

func TestHealthSurvivesRestart(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := newRig(t)
	r.start()
	r.cityA.down.Store(true)
	testkit.Until(t, "city-b answers", func() bool { return r.answer() == addrB })
	since := r.endpoint("city-a").Since
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	r.start()
	r.wantAnswer(addrB)
	if e := r.endpoint("city-a"); e.Health != policy.Down || !e.Since.Equal(since) { // not found anew
		t.Errorf("city-a is %v since %v after a restart, want down since %v", e.Health, e.Since, since)
	}
	r.cityA.down.Store(false)
	testkit.Until(t, "city-a answers again", func() bool { return r.answer() == addrA })
}

func TestInvalidOrders(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	tests := map[string]struct {
		order policy.Order
		is    error
	}{
		"unknown service": {policy.Order{Kind: policy.KindOverride, Key: "service/nil", Override: &policy.Override{Site: "city-b"}}, api.ErrInvalid},
		"unknown site":    {policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "nil"}}, api.ErrInvalid},
	}
	for name, tc := range tests {
		if _, err := r.order(tc.order); !errors.Is(err, tc.is) {
			t.Errorf("%s: %v", name, err)
		}
	}
	_, err := r.order(policy.Order{Kind: policy.KindDrain, Key: "site/city-a"})
	if err != nil {
		t.Fatal(err)
	}
	r.wantAnswer(addrB)
	var refusal *policy.Refusal
	if _, err := r.order(policy.Order{Kind: policy.KindDrain, Key: "site/city-b"}); !errors.As(err, &refusal) || refusal.Rule != "last-endpoint" {
		t.Errorf("draining the last endpoint: %v", err)
	}
	if _, err := r.node.Explain(t.Context(), policy.Query{Name: "nil.shop.example."}); !errors.Is(err, api.ErrNotFound) {
		t.Errorf("explain of an unknown name: %v", err)
	}
	e, err := r.node.Explain(t.Context(), policy.Query{Name: "www.shop.example."})
	if err != nil || !strings.Contains(e.Answer, addrB) {
		t.Errorf("explain: %+v, %v", e, err)
	}
}

func TestReload(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	testkit.Until(t, "city-a is up", func() bool { return r.endpoint("city-a").Health == policy.Up })
	before, addrs := r.endpoint("city-a"), r.node.Addrs()

	r.extraNames = ", new.shop.example."
	r.writeConfig()
	diff, err := r.node.Diff(t.Context(), "")
	if err != nil || len(diff.Names) == 0 {
		t.Errorf("diff: %+v, %v", diff, err)
	}
	if got := liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA); got != "NXDOMAIN" {
		t.Errorf("before the reload the new name answers %s", got)
	}
	result, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root")
	if err != nil {
		t.Fatal(err)
	}
	if result.Revision != r.status().Node.Revision.Number {
		t.Errorf("the reload says revision %d, status %d", result.Revision, r.status().Node.Revision.Number)
	}
	if got := liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA); got != addrA {
		t.Errorf("after the reload the new name answers %s", got)
	}
	after := r.endpoint("city-a")
	if after.Health != policy.Up || !after.Since.Equal(before.Since) {
		t.Errorf("health was %v since %v and is %v since %v", before.Health, before.Since, after.Health, after.Since)
	}
	if got := r.node.Addrs(); len(got) != 1 || got[0] != addrs[0] {
		t.Errorf("the listener moved from %v to %v", addrs, got)
	}

	// A bad file changes nothing and says why, with the place.
	r.write("pharos.yaml", "nodes: {a1: {site: nil}}\nunknown: 1\n")
	_, err = r.node.Reload(t.Context(), api.ReloadRequest{}, "root")
	if text := rejected(t, err); !strings.Contains(text, "pharos.yaml:2:1") || !strings.Contains(text, "unknown") {
		t.Errorf("the refusal says\n%s", text)
	}
	r.wantAnswer(addrA)
	r.wantAlarm("reload", true)
	if r.status().Node.LastReload == nil {
		t.Error("status does not show the refused reload")
	}
	if _, err := r.node.Diff(t.Context(), ""); err == nil {
		t.Error("the diff of a bad file is no error")
	}

	// Settings that need a restart are rejected by name.
	r.extra = "mode: observe\n"
	r.writeConfig()
	_, err = r.node.Reload(t.Context(), api.ReloadRequest{}, "root")
	if text := rejected(t, err); !strings.Contains(text, "restart") {
		t.Errorf("the refusal says\n%s", text)
	}
	r.extra = ""
	r.writeConfig()
	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root"); err != nil {
		t.Error(err)
	}
	r.wantAlarm("reload", false)
}

func TestReloadChangesListenersAtomically(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	before := r.node.Addrs()[0]
	taken, err := net.Listen("tcp", "127.61.9.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()

	r.listen = taken.Addr().String()
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	_, err = r.node.Reload(t.Context(), api.ReloadRequest{}, "root")
	if text := rejected(t, err); !strings.Contains(text, r.listen) {
		t.Errorf("the refusal says\n%s", text)
	}
	if got := r.node.Addrs(); len(got) != 1 || got[0] != before {
		t.Errorf("after a refused reload DNS listens on %v, want %v", got, before)
	}
	if got := liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA); got != "NXDOMAIN" {
		t.Errorf("half of the refused configuration is served: %s", got)
	}

	r.listen = "127.61.9.2:0"
	r.writeConfig()
	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root"); err != nil {
		t.Fatal(err)
	}
	if got := r.node.Addrs(); len(got) != 1 || got[0].Addr().String() != "127.61.9.2" {
		t.Errorf("DNS listens on %v", got)
	}
	r.wantAnswer(addrA)
}

func TestUnconfirmedReloadIsRolledBack(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	if _, err := r.node.Confirm(t.Context(), "root"); !errors.Is(err, api.ErrConflict) {
		t.Errorf("confirming nothing: %v", err)
	}
	newName := func() string { return liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA) }
	try := func(confirm time.Duration) {
		t.Helper()
		if _, err := r.node.Reload(t.Context(), api.ReloadRequest{Confirm: api.Duration(confirm)}, "root"); err != nil {
			t.Fatal(err)
		}
		if got := newName(); got != addrA {
			t.Errorf("on trial the new name answers %s", got)
		}
	}
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	try(time.Hour)
	r.wantAlarm("unconfirmed", true)
	r.endTrial()
	testkit.Until(t, "the configuration goes back", func() bool { return newName() == "NXDOMAIN" })
	testkit.Until(t, "the trial's alarm ends", func() bool { return !slices.Contains(r.alarms(), "unconfirmed") })
	r.wantAlarm("went-back", true)
	r.wantAnswer(addrA)

	// A restart does not use it, although it is the file on disk.
	r.restart()
	if got := newName(); got != "NXDOMAIN" {
		t.Errorf("after a restart the configuration that went back runs: %s", got)
	}
	r.wantAlarm("went-back", true)

	// Nor is one that a restart finds on trial.
	try(time.Hour)
	r.wantAlarm("went-back", false)
	r.restart()
	if got := newName(); got != "NXDOMAIN" {
		t.Errorf("after a restart the unconfirmed configuration runs: %s", got)
	}

	// Confirmed it stays, past its time and over a restart.
	try(time.Hour)
	if _, err := r.node.Confirm(t.Context(), "root"); err != nil {
		t.Fatal(err)
	}
	if err := r.node.rollBack(t.Context()); err != nil { // the end of the trial's time, too late to be stopped
		t.Fatal(err)
	}
	if got := newName(); got != addrA {
		t.Errorf("the confirmed configuration went back: %s", got)
	}
	r.restart()
	if got := newName(); got != addrA {
		t.Errorf("after a restart the confirmed configuration does not run: %s", got)
	}

	// A restart uses a file that was changed since.
	r.extraNames = ""
	r.writeConfig()
	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{Confirm: api.Duration(time.Hour)}, "root"); err != nil {
		t.Fatal(err)
	}
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	r.extraNames = ", other.shop.example."
	r.writeConfig()
	r.start()
	if got := liveText(r.ask("other.shop.example.", dns.TypeA), dns.TypeA); got != addrA {
		t.Errorf("a changed file is not started with: %s", got)
	}
}

func TestHangupReloads(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	hangup := make(chan os.Signal, 1)
	r.opt.Hangup = hangup
	r.start()
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	hangup <- os.Interrupt
	testkit.Until(t, "the new name answers", func() bool {
		return liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA) == addrA
	})
}

// A signal does not confirm a trial, which is then rolled back. A reload by an operator ends one.
func TestHangupDuringTrial(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	hangup := make(chan os.Signal) // taken only by one that waits for the next
	r.opt.Hangup = hangup
	var text lockedBuffer
	r.opt.Log = slog.New(slog.NewTextHandler(&text, nil))
	r.start()
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	if err := r.reload(time.Hour); err != nil {
		t.Fatal(err)
	}
	r.extraNames = ", newer.shop.example."
	r.writeConfig()
	hangup <- os.Interrupt
	hangup <- os.Interrupt // the first has been followed
	if by := r.node.state().confirmBy; by.IsZero() {
		t.Error("the trial is over")
	}
	if got := liveText(r.ask("newer.shop.example.", dns.TypeA), dns.TypeA); got != "NXDOMAIN" {
		t.Errorf("the new name answers %s", got)
	}
	if !strings.Contains(text.String(), "level=ERROR") || !strings.Contains(text.String(), "a configuration is on trial. Run 'pharos reload confirm' to keep it") {
		t.Errorf("the log:\n%s", text.String())
	}
	result, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "ann")
	if err != nil || !result.EndsTrial || !r.node.state().confirmBy.IsZero() {
		t.Errorf("a reload by a person: %+v, %v", result, err)
	}
	result, err = r.node.Reload(t.Context(), api.ReloadRequest{}, "ann")
	if err != nil || result.EndsTrial {
		t.Errorf("without a trial: %+v, %v", result, err)
	}
}

// Without its data folder, a node continues to answer and decide. It rejects orders, or accepts
// them in memory with --volatile.
func TestDiskGone(t *testing.T) {
	t.Parallel()
	for _, volatile := range []bool{false, true} {
		r := newRig(t)
		r.opt.Volatile = volatile
		r.start()
		r.override("city-a")
		if err := os.Rename(r.data, r.data+".gone"); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(r.data, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		result, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}})
		if volatile {
			if err != nil || !strings.Contains(result.Partial, "memory") {
				t.Errorf("with --volatile: %+v, %v", result, err)
			}
			r.wantAnswer(addrB)
		} else {
			if !errors.Is(err, api.ErrUnavailable) || !strings.Contains(err.Error(), "--volatile") {
				t.Errorf("without --volatile: %v", err)
			}
			r.wantAnswer(addrA)
			r.cityA.down.Store(true)
			r.cityB.down.Store(true)
			testkit.Until(t, "deciding goes on", func() bool { return r.endpoint("city-a").Health == policy.Down })
			r.cityA.down.Store(false)
		}
		r.wantAlarm("disk", true)
		// It comes back, with all that is in memory.
		if err := errors.Join(os.Remove(r.data), os.Rename(r.data+".gone", r.data)); err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "the disk writes again", func() bool { return r.node.disk.State().Trouble() == nil })
		r.wantAlarm("disk", false)
		r.restart()
		want := policy.SiteID("city-a")
		if volatile {
			want = "city-b"
		}
		if got := r.status().Decision.Overrides; len(got) != 1 || got[0].Override.Site != want {
			t.Errorf("volatile %v: after a restart the overrides are %+v, want %s", volatile, got, want)
		}
	}
}

// A host that can't run any health check does not mark targets as down, and an alarm has the
// reason.
func TestHostCanCheckNothing(t *testing.T) {
	r := newRig(t)
	r.start()
	testkit.Until(t, "all are up", func() bool { return r.endpoint("remote").Health == policy.Up })
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	set := func(l unix.Rlimit) {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &l); err != nil {
			t.Fatal(err)
		}
	}
	defer set(limit)
	for _, b := range []*balancer{&r.cityA, &r.cityB, &r.remote} {
		b.closes.Store(true)
	}
	set(unix.Rlimit{Cur: 0, Max: limit.Max}) // those that are open stay
	alarmed := func() bool { return slices.Contains(r.alarms(), "probes") }
	testkit.Until(t, "the alarm", alarmed)
	if got := r.endpoint("city-a").Health; got != policy.Up {
		t.Errorf("city-a is %v", got)
	}
	set(limit)
	testkit.Until(t, "the alarm ends", func() bool { return !alarmed() })
	r.wantAnswer(addrA)
}

// While the disk hangs, an order gets an error and nothing else waits. If the disk still stores
// it, it takes effect.
func TestOrderWhileTheDiskHangs(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := newRig(t)
	r.start()
	release := make(chan struct{})
	defer close(release)
	// The disk's goroutine calls the callback of a stored order.
	hung := make(chan struct{})
	r.node.disk.Store(nil, func(error) {
		close(hung)
		<-release
	})
	<-hung
	given := make(chan error, 1)
	go func() {
		_, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}})
		given <- err
	}()
	r.cityA.down.Store(true)
	testkit.Until(t, "deciding goes on", func() bool { return r.answer() == addrB })
	r.cityA.down.Store(false)
	testkit.Until(t, "deciding goes on", func() bool { return r.answer() == addrA })
	if err := <-given; !errors.Is(err, api.ErrUnavailable) || !strings.Contains(err.Error(), "not answered") {
		t.Errorf("the order got %v", err)
	}
	r.wantAnswer(addrA)
	release <- struct{}{}
	testkit.Until(t, "the order counts", func() bool { return r.answer() == addrB })
	if (disk.State{Busy: time.Now().Add(-time.Minute), At: time.Now()}).Trouble() == nil {
		t.Error("a write of a minute ago is no trouble")
	}
}

// A data folder that is no folder must not keep DNS from starting.
func TestStartWithoutADisk(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := newRig(t)
	if err := os.WriteFile(r.data, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r.start()
	r.wantAnswer(addrA)
	r.wantAlarm("disk", true)
	testkit.Until(t, "the API's fault is said", func() bool { return strings.Contains(strings.Join(r.alarms(), " "), "api") })
	if err := os.Remove(r.data); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the API opens", func() bool {
		_, err := os.Stat(filepath.Join(r.data, api.SocketName))
		return err == nil
	})
	testkit.Until(t, "the alarms end", func() bool { return len(r.alarms()) == 0 })
	r.override("city-b")
	r.wantAnswer(addrB)
}

// Files of the API that can't be read must not keep DNS from starting.
func TestStartWithoutAPIFiles(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.extra = "api: {listen: \"127.0.0.1:0\", tls: {cert_file: missing.crt, key_file: missing.key}}\n"
	r.writeConfig()
	r.start()
	r.wantAnswer(addrA)
	r.wantAlarm("api", true)
	if _, err := os.Stat(filepath.Join(r.data, api.SocketName)); err != nil {
		t.Errorf("the socket is not open: %v", err)
	}
	_, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root")
	if text := rejected(t, err); !strings.Contains(text, "missing.key") {
		t.Errorf("the refusal says\n%s", text)
	}
	r.extra = ""
	r.writeConfig()
	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root"); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the alarm ends", func() bool { return !slices.Contains(r.alarms(), "api") })
}

func TestSecondNodeInFolder(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	if _, err := r.make(); !errors.Is(err, disk.ErrInUse) {
		t.Errorf("a second node got %v", err)
	}
	r.wantAnswer(addrA)
}

// A part that can't do its work ends the node, with its name, and in order.
func TestFailingPart(t *testing.T) {
	t.Parallel()
	taken, err := net.ListenPacket("udp", "127.61.9.3:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	r := newRig(t)
	r.listen = taken.LocalAddr().String()
	r.writeConfig()
	n, err := r.make()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	err = n.Run(ctx)
	if err == nil || ctx.Err() != nil || !strings.HasPrefix(err.Error(), "dns: udp ") || !strings.Contains(err.Error(), r.listen) {
		t.Errorf("the node ended with %v", err)
	}
	// The folder is free again.
	again, err := r.make()
	if err != nil {
		t.Fatal(err)
	}
	again.Close()
}

func TestServiceManagerNotification(t *testing.T) {
	name := filepath.Join(t.TempDir(), "n.sock")
	c := listenNotify(t, name)
	r := newRig(t)
	t.Setenv("NOTIFY_SOCKET", name)
	r.start()
	if got := heard(t, c); !strings.HasPrefix(got, "READY=1") {
		t.Errorf("heard %q", got)
	}
	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root"); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"RELOADING=1", "READY=1"} {
		if got := heard(t, c); !strings.HasPrefix(got, want) {
			t.Errorf("heard %q, want %s", got, want)
		}
	}
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	if got := heard(t, c); !strings.HasPrefix(got, "STOPPING=1") {
		t.Errorf("heard %q", got)
	}
}
