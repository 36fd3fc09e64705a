package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// TestMain checks that every goroutine ends. Those of memberlist take some seconds after its
// shutdown.
func TestMain(m *testing.M) {
	code := m.Run()
	if code == 0 {
		if err := (testkit.Poll{}).Until(func() error { return goleak.Find() }); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

const (
	addrA, addrB, addrR = "203.0.113.10", "203.0.113.20", "198.51.100.10"

	// A balancer is down after failed checks only. Those that stalls of a busy machine delay must
	// not add up to that: rigFall timeouts in a row are over a second.
	rigInterval = 400 * time.Millisecond
	rigFall     = 3
	rigRise     = 3

	// testTimeout is how long tests wait for a state before they fail. It bounds a hang, not the
	// speed.
	testTimeout = time.Minute
)

const rigZone = `$ORIGIN shop.example.
$TTL 300
@    IN SOA ns1 hostmaster %d 3600 600 604800 60
     IN NS  ns1
     IN MX  10 mail
ns1  IN A   192.0.2.53
mail IN A   192.0.2.25
%s`

// balancer is the load balancer of one site: a real HTTP server.
type balancer struct {
	down   atomic.Bool
	closes atomic.Bool // the connection after each answer
	asks   atomic.Int64
}

func (b *balancer) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	down := b.down.Load()
	b.asks.Add(1) // after down: each request that sees a change is counted after the change
	if b.closes.Load() {
		w.Header().Set("Connection", "close")
	}
	if down {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// rig is a node with three balancers: of two sites in one city and of a remote site.
type rig struct {
	t                    *testing.T
	dir                  string // of the configuration
	data                 string
	cityA, cityB, remote balancer
	port                 int
	opt                  Options

	// Parts of the configuration; tests change them before they write it.
	listen, extraNames, extra string

	node *Node
	stop func() error
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, dir: t.TempDir(), listen: "127.0.0.1:0"}
	r.data = filepath.Join(r.dir, "data")
	r.opt = Options{Log: quiet(t), Version: api.Version{Version: "test"}}
	r.openBalancers()
	r.writeZone(1, "")
	r.writeConfig()
	return r
}

// openBalancers gives the three sites one port.
func (r *rig) openBalancers() {
	r.t.Helper()
	r.port = int(testkit.FreePort(r.t))
	for i, b := range []*balancer{&r.cityA, &r.cityB, &r.remote} {
		l, err := net.Listen("tcp", fmt.Sprintf("127.61.%d.1:%d", i+1, r.port))
		if err != nil {
			r.t.Fatal(err)
		}
		server := &http.Server{Handler: b, ReadHeaderTimeout: time.Second}
		go server.Serve(l)
		r.t.Cleanup(func() { server.Close() })
	}
}

func (r *rig) write(name, text string) {
	r.t.Helper()
	if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) writeZone(serial int, more string) {
	r.t.Helper()
	r.write("shop.zone", fmt.Sprintf(rigZone, serial, more))
}

// rigCheck returns the check of the balancers, as YAML.
func rigCheck(port int) string {
	return fmt.Sprintf(`{http: {url: "http://{address}:%d/healthz"}, interval: %v, timeout: %v, fall: %d, rise: %d}`,
		port, rigInterval, rigInterval, rigFall, rigRise)
}

func (r *rig) configPath() string { return filepath.Join(r.dir, "pharos.yaml") }

func (r *rig) writeConfig() {
	r.t.Helper()
	r.write("pharos.yaml", fmt.Sprintf(`
node: {name: a1, data_dir: %s}
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  a1: {site: city-a}
dns:
  listen: ["%s"]
  zones: [{name: shop.example., file: shop.zone}]
services:
  shop:
    names: [www.shop.example.%s]
    ttl: 10s
    endpoints:
      - {site: city-a, address: %s, check_address: 127.61.1.1}
      - {site: city-b, address: %s, check_address: 127.61.2.1}
      - {site: remote, address: %s, check_address: 127.61.3.1}
    check: %s
    return: {policy: hold, hold: 0s}
%s`, r.data, r.listen, r.extraNames, addrA, addrB, addrR, rigCheck(r.port), r.extra))
}

func (r *rig) make() (*Node, error) {
	load := r.opt.Load
	load.Starting = true
	settings, _, err := config.Load(r.configPath(), load)
	if err != nil {
		return nil, err
	}
	n, err := New(settings, r.opt)
	if err == nil {
		rules := &n.notifier.Rules
		rules.Raise, rules.Clear, rules.Ease, rules.Start = time.Millisecond, time.Millisecond, time.Millisecond, time.Millisecond
		rules.Provisional, rules.Recover, n.notifier.Retry = 0, 0, time.Millisecond
	}
	return n, err
}

// start runs a node until stop, and waits until it is ready.
func (r *rig) start() {
	r.t.Helper()
	r.launch()()
}

// launch runs a node until stop. The result waits until it is ready.
func (r *rig) launch() (awaitReady func()) {
	r.t.Helper()
	n, err := r.make()
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	ended := false
	r.node = n
	r.stop = func() error {
		cancel()
		if ended {
			return nil
		}
		ended = true
		return <-done
	}
	r.t.Cleanup(func() {
		if err := r.stop(); err != nil {
			r.t.Errorf("the node ended with %v", err)
		}
	})
	return func() {
		r.t.Helper()
		select {
		case <-n.ready:
		case err := <-done:
			ended = true
			r.t.Fatalf("the node ended with %v", err)
		case <-time.After(testTimeout):
			r.t.Fatal("the node is not ready")
		}
	}
}

func (r *rig) restart() {
	r.t.Helper()
	if err := r.stop(); err != nil {
		r.t.Fatal(err)
	}
	r.start()
}

// endTrial ends the time in which a configuration on trial can be confirmed.
func (r *rig) endTrial() {
	r.node.updateState(func(s *nodeState) { s.confirmBy = clock() })
	signal(r.node.trial.changed)
}

// ask asks the node over the network.
func (r *rig) ask(name string, qtype uint16) *dns.Msg {
	r.t.Helper()
	q := new(dns.Msg)
	q.SetQuestion(name, qtype)
	client := &dns.Client{Timeout: testTimeout}
	reply, _, err := client.Exchange(q, r.node.Addrs()[0].String())
	if err != nil {
		r.t.Fatalf("%s: %v", name, err)
	}
	return reply
}

// answer is the addresses of www.shop.example, or the rcode.
func (r *rig) answer() string {
	r.t.Helper()
	return liveText(r.ask("www.shop.example.", dns.TypeA), dns.TypeA)
}

func (r *rig) wantAnswer(want string) {
	r.t.Helper()
	if got := r.answer(); got != want {
		r.t.Errorf("www.shop.example answers %s, want %s", got, want)
	}
}

func (r *rig) order(o policy.Order) (api.OrderResult, error) {
	o.Author, o.Reason = "root", "test"
	return r.node.Order(r.t.Context(), o, api.OrderOptions{Caller: api.Caller{Role: api.Approve}, Wait: api.WaitReachable, WaitFor: api.DefaultWaitFor})
}

func (r *rig) override(site policy.SiteID) {
	r.t.Helper()
	if _, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: site}}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) status() api.Status {
	r.t.Helper()
	s, err := r.node.Status(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

func (r *rig) alarms() []string {
	r.t.Helper()
	var causes []string
	s := r.status()
	for _, p := range s.Summary.Problems {
		causes = append(causes, strings.TrimPrefix(p.Cause, s.Node.Name+"/"))
		program, _, _ := strings.Cut(p.Command, " ")
		if !slices.Contains([]string{"", "pharos", "timedatectl"}, program) || strings.ContainsAny(p.Command, ",;") {
			r.t.Errorf("alarm %s: the next step %q is no command", p.Cause, p.Command)
		}
	}
	return causes
}

func (r *rig) wantAlarm(cause string, want bool) {
	r.t.Helper()
	if got := slices.Contains(r.alarms(), cause); got != want {
		r.t.Errorf("alarm %s is there: %v, want %v (all: %v)", cause, got, want, r.alarms())
	}
}

// endpoint is the status of the endpoint in a site.
func (r *rig) endpoint(site policy.SiteID) policy.EndpointStatus {
	r.t.Helper()
	for _, s := range r.status().Decision.Services {
		for _, e := range s.Endpoints {
			if slices.Contains(e.Sites, site) {
				return e
			}
		}
	}
	r.t.Fatalf("no endpoint in %s", site)
	return policy.EndpointStatus{}
}

// rejected is the error of input that was refused, as one text.
func rejected(t *testing.T, err error) string {
	t.Helper()
	var r *api.Rejected
	if !errors.As(err, &r) {
		t.Fatalf("error %v is no refusal of input", err)
	}
	var lines []string
	for _, p := range r.Problems {
		lines = append(lines, p.String())
	}
	return strings.Join(lines, "\n")
}

// lockedBuffer is a log that is read while it is written.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// liveText returns the addresses of a reply to an A query, or its rcode.
func liveText(reply *dns.Msg, _ uint16) string {
	if reply.Rcode != dns.RcodeSuccess {
		return dns.RcodeToString[reply.Rcode]
	}
	addresses := []string{}
	for _, rr := range reply.Answer {
		if a, is := rr.(*dns.A); is {
			addresses = append(addresses, a.A.String())
		}
	}
	slices.Sort(addresses)
	return strings.Join(addresses, " ")
}

// quiet returns a logger that writes to the test until it ends. Later messages, such as those of
// memberlist probes, would fail the whole run.
func quiet(t *testing.T) *slog.Logger {
	w := &testWriter{t: t}
	t.Cleanup(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.over = true
	})
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

type testWriter struct {
	t    *testing.T
	mu   sync.Mutex
	over bool // guarded by mu
}

func (w *testWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.over {
		w.t.Log(strings.TrimSpace(string(p)))
	}
	return len(p), nil
}

func inside(name string) bool { return os.Getenv("PHAROS_TEST_INSIDE") == name }
