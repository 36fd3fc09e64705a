package probe

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// startHAProxy runs HAProxy with one frontend, which answers every request with
// status 200, and returns its port. bind and frontend are lines of its configuration.
func startHAProxy(t *testing.T, bind, frontend string) uint16 {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	socket, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	config := filepath.Join(t.TempDir(), "haproxy.cfg")
	text := fmt.Sprintf(`
global
  nbthread 1
defaults
  mode http
  timeout client 1h
  timeout connect 1h
  timeout server 1h
frontend test
  bind fd@3 %s
  %s
  http-request return status 200
`, bind, frontend)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("haproxy", "-db", "-f", config)
	cmd.ExtraFiles = []*os.File{socket} // file descriptor 3
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return uint16(l.Addr().(*net.TCPAddr).Port)
}

// TestLoadBalancerAtItsConnectionLimit fills a HAProxy up to its maxconn. Every HTTP check that
// starts afterwards must fail, so the target is down within interval × fall + timeout.
func TestLoadBalancerAtItsConnectionLimit(t *testing.T) {
	tier.System(t)
	const maxconn, fall = 4, 3
	port := startHAProxy(t, "", fmt.Sprintf("maxconn %d\n  backlog 1000", maxconn))
	url := fmt.Sprintf("http://{address}:%d/", port)
	targets := []Target{
		{ID: "http", Check: Check{HTTP: &HTTP{URL: url}}, Timeout: 200 * time.Millisecond},
		{ID: "keep-alive", Check: Check{HTTP: &HTTP{URL: url, KeepAlive: true}}, Timeout: 6 * time.Second},
		{ID: "tcp", Check: Check{TCP: &TCP{Port: port}}, Timeout: 6 * time.Second},
	}
	for i := range targets {
		targets[i].Address, targets[i].Interval = netip.MustParseAddr("127.0.0.1"), 200*time.Millisecond
	}
	w := watchAll(t, targets)
	for _, target := range targets {
		w.awaitSuccess(t, target.ID)
	}

	var clients []net.Conn
	for range maxconn {
		c, err := net.Dial("tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients = append(clients, c)
	}
	full, next := time.Now(), w.next("http")
	testkit.Until(t, "failed checks of the full load balancer", func() bool {
		seen := w.from("http", next-1)
		return len(seen) >= fall && seen[len(seen)-fall].Outcome != policy.Success
	})
	t.Logf("%d checks failed within %v; interval × fall + timeout = 800ms", fall, time.Since(full).Round(time.Millisecond))
	testkit.Within(t, 30*time.Second, testkit.True("later checks", func() bool { return len(w.from("http", next)) >= fall }))
	for _, o := range w.from("http", next) {
		expectation{policy.Timeout, `no answer from .*`}.check(t, o)
	}
	w.awaitSuccess(t, "keep-alive") // why new_connection: false is not the default
	w.awaitSuccess(t, "tcp")        // the kernel accepts the connection, not HAProxy

	for _, c := range clients {
		_ = c.Close()
	}
	w.awaitSuccess(t, "http")
}

// next returns the index of the first observation whose check has not started yet.
func (w *watch) next(id policy.TargetID) int { return w.count(id) + 1 }

// from returns the observations of a target from index n on.
func (w *watch) from(id policy.TargetID, n int) []policy.Observation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.seen[id][min(n, len(w.seen[id])):])
}

// awaitSuccess waits for the success of a check that starts from now on.
func (w *watch) awaitSuccess(t *testing.T, id policy.TargetID) {
	t.Helper()
	next := w.next(id)
	testkit.Until(t, "a success of "+string(id), func() bool {
		return slices.ContainsFunc(w.from(id, next), func(o policy.Observation) bool { return o.Outcome == policy.Success })
	})
}

// TestTLSOfOldLoadBalancers checks a HAProxy with a certificate that Go rejects by default,
// and one that offers only RSA key exchange.
func TestTLSOfOldLoadBalancers(t *testing.T) {
	tier.System(t)
	pem := filepath.Join(t.TempDir(), "negative-serial.pem")
	out, err := exec.Command("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-set_serial", "-5", "-days", "1",
		"-subj", "/CN=www.shop.example", "-addext", "subjectAltName=DNS:www.shop.example", "-keyout", pem+".key", "-out", pem).CombinedOutput()
	if err != nil {
		t.Fatalf("openssl: %v\n%s", err, out)
	}
	negative := startHAProxy(t, "ssl crt "+pem, "")
	rsaOnly := startHAProxy(t, "ssl ssl-max-ver TLSv1.2 ciphers AES128-SHA:AES256-GCM-SHA384 crt "+pem, "")
	success := expectation{policy.Success, "200 from .*"}
	verify, skip := TLS{CAFile: pem}, TLS{SkipVerify: true}
	for _, tc := range []struct {
		name   string
		port   uint16
		tls    TLS
		expect expectation
	}{
		{"negative serial number", negative, verify, success},
		{"negative serial number, not verified", negative, skip, success},
		{"RSA key exchange", rsaOnly, verify, expectation{policy.Refused, "TLS fails with .*: handshake failure"}},
		{"RSA key exchange, not verified", rsaOnly, skip, success},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.expect.check(t, once(t, httpTarget(tc.port, HTTP{URL: "https://{address}/", Host: "www.shop.example", TLS: tc.tls})))
		})
	}
}
