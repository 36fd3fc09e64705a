package main

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

const (
	steered = "www.shop.example."
	asked   = "edge-a" // the node of the demo that tests speak to
)

// running is a demo that a test has started.
type running struct {
	t       *testing.T
	process *host.Process
	dir     string
	server  string // the address of the node that gets the queries
	port    int
	node    *api.Client
}

// startDemo starts the demo, and waits until it answers.
func startDemo(t *testing.T) *running {
	t.Helper()
	port := int(testkit.FreePort(t))
	demo := testkit.StartDemo(t, nil, "pharos", "--port", strconv.Itoa(port))
	r := &running{t: t, process: demo.Process, dir: demo.Dir, server: "127.0.0.1", port: port, node: api.NewSocketClient(api.SocketPath(filepath.Join(demo.Dir, asked)))}
	t.Cleanup(r.node.Close)
	r.until(func() error {
		_, err := r.ask()
		return err
	})
	return r
}

// until tries until f returns no error.
func (r *running) until(f func() error) {
	r.t.Helper()
	testkit.Within(r.t, testTimeout, f)
}

// ask asks for the steered name, over UDP.
func (r *running) ask() (string, error) {
	q := new(dns.Msg).SetQuestion(steered, dns.TypeA)
	c := &dns.Client{Timeout: 5 * time.Second}
	m, _, err := c.Exchange(q, fmt.Sprintf("%s:%d", r.server, r.port))
	if err != nil {
		return "", err
	}
	var all []string
	for _, rr := range m.Answer {
		if a, ok := rr.(*dns.A); ok {
			all = append(all, a.A.String())
		}
	}
	if len(all) == 0 {
		return "", fmt.Errorf("%s without an address", dns.RcodeToString[m.Rcode])
	}
	return strings.Join(all, " "), nil
}

func (r *running) answers(want string) func() error {
	return func() error {
		got, err := r.ask()
		if err == nil && got != want {
			err = fmt.Errorf("answers %s, want %s", got, want)
		}
		return err
	}
}

// always wants one answer until then.
func (r *running) always(want string, end time.Time) error {
	if time.Now().After(end) {
		return nil
	}
	return testkit.Poll{For: time.Until(end), Every: 2 * time.Millisecond}.Always(r.answers(want))
}

func (r *running) demo(verb, site string) {
	r.t.Helper()
	if out, err := exec.Command("pharos", "demo", verb, site, "--data-dir", r.dir).CombinedOutput(); err != nil {
		r.t.Fatalf("%s %s: %v\n%s", verb, site, err, out)
	}
}

func (r *running) status() (api.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	return r.node.Status(ctx)
}

// nodePID is the process of the node, as its data folder tells.
func (r *running) nodePID() int {
	r.t.Helper()
	text, err := os.ReadFile(filepath.Join(r.dir, asked, "lock"))
	if err != nil {
		r.t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		r.t.Fatal(err)
	}
	return pid
}

// TestDemoFailsOverAndBack checks that after a failure every answer is the other city's, and that
// the first city returns only after rise successes. Checks that time out on a busy machine can spoil a
// run, so one of three must succeed.
func TestDemoFailsOverAndBack(t *testing.T) {
	tier.System(t)
	t.Parallel()
	r := startDemo(t)
	var err error
	for range 3 {
		if err = r.failAndHeal(); err == nil {
			return
		}
		t.Logf("once more: %v", err)
	}
	t.Error(err)
}

func (r *running) failAndHeal() error {
	const (
		interval = 500 * time.Millisecond
		rise     = 4
	)
	r.until(r.answers("127.0.1.1"))
	r.until(func() error { return r.health("127.0.2.1", policy.Up) })
	failed := time.Now()
	r.demo("fail", "city-a")
	r.until(r.answers("127.0.2.1"))
	r.t.Logf("moved %s after the failure", time.Since(failed).Round(time.Millisecond))
	spoilt := r.always("127.0.2.1", time.Now().Add(2*interval))

	// The first success comes within an interval; rise of them take three more.
	notBefore := time.Now().Add((rise-1)*interval - 50*time.Millisecond)
	r.demo("repair", "city-a")
	if err := r.always("127.0.2.1", notBefore); spoilt == nil {
		spoilt = err
	}
	r.until(r.answers("127.0.1.1"))
	return spoilt
}

// TestAnswerFollowsTheLossOfASite kills a site with its node. The two other nodes must then answer with the other city.
func TestAnswerFollowsTheLossOfASite(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := startDemo(t)
	r.until(r.answers("127.0.1.1"))
	r.until(func() error { return r.health("127.0.2.1", policy.Up) })
	r.demo("kill", "city-a")
	for _, r.server = range []string{"127.0.0.2", "127.0.0.3"} {
		r.until(r.answers("127.0.2.1"))
	}
}

// TestDemoDiesWhole kills the demo as it can't defend itself against: nothing
// may stay behind.
func TestDemoDiesWhole(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := startDemo(t)
	pid := r.nodePID()
	if err := r.process.Kill(); err != nil {
		t.Fatal(err)
	}
	r.until(testkit.Gone(pid))
	if left := processesIn(t, r.dir); len(left) > 0 {
		t.Errorf("still there: %q", left)
	}
}

// processesIn lists the command lines that name a folder.
func processesIn(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, f := range files {
		line, err := os.ReadFile(f)
		if err == nil && bytes.Contains(line, []byte(dir)) {
			found = append(found, strings.ReplaceAll(string(line), "\x00", " "))
		}
	}
	return found
}

// TestNodeKeepsItsStateOverKill9 kills the node: its order is there again at once,
// and the health before its own probes could have told, from what it kept and
// from the votes of the others.
func TestNodeKeepsItsStateOverKill9(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r := startDemo(t)
	r.demo("fail", "city-b")
	r.until(func() error { return r.health("127.0.2.1", policy.Down) })
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	_, err := r.node.Order(ctx, api.OrderRequest{
		Kind: policy.KindOverride, Key: "name/" + steered, Reason: "a test",
		Override: &api.OverrideBody{Addresses: []netip.Addr{netip.MustParseAddr("127.0.3.1")}, TTL: api.Duration(9 * time.Second)},
	})
	if err != nil {
		t.Fatal(err)
	}
	before := r.nodePID()
	if err := syscall.Kill(before, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	r.until(testkit.Gone(before))
	r.until(r.answers("127.0.3.1")) // the first answer, and every one after it
	if err := r.always("127.0.3.1", time.Now().Add(time.Second)); err != nil {
		t.Error(err)
	}
	r.until(func() error { return r.health("127.0.2.1", policy.Down) })
	s, err := r.status()
	if err != nil {
		t.Fatal(err)
	}
	if s.Node.PID == before || len(s.Decision.Overrides) != 1 || s.Decision.Overrides[0].Reason != "a test" {
		t.Errorf("pid %d before %d, overrides %+v", s.Node.PID, before, s.Decision.Overrides)
	}
	for _, e := range s.Decision.Services[0].Endpoints {
		if own := e.Targets[0]; e.Addresses[0] == "127.0.2.1" && !own.OwnSince.Before(s.Node.Started) {
			t.Errorf("city-b is down since %s, the node runs since %s: it was found out anew", own.OwnSince, s.Node.Started)
		}
	}
}

// health wants an endpoint to have one, also by the checks of this node alone.
func (r *running) health(address string, want policy.HealthState) error {
	s, err := r.status()
	if err != nil {
		return err
	}
	for _, e := range s.Decision.Services[0].Endpoints {
		if own := e.Targets[0].Own; e.Addresses[0] == address && (e.Health != want || own != want) {
			return fmt.Errorf("%s is %s, by this node %s", address, e.Health, own)
		}
	}
	return nil
}
