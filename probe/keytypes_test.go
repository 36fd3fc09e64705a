package probe

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// selfSigned writes a certificate for a name, with a key of the type "rsa" or "ecdsa". It returns
// the file of the certificate. That of the key has the suffix .key.
func selfSigned(t *testing.T, name, keyType, days string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "certificate.pem")
	args := []string{"req", "-x509", "-nodes", "-days", days, "-subj", "/CN=" + name, "-addext", "subjectAltName=DNS:" + name, "-keyout", file + ".key", "-out", file}
	key := map[string][]string{"rsa": {"-newkey", "rsa:2048"}, "ecdsa": {"-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"}}
	if out, err := exec.Command("openssl", append(args, key[keyType]...)...).CombinedOutput(); err != nil {
		t.Fatalf("openssl: %v\n%s", err, out)
	}
	return file
}

// A server with an RSA and an ECDSA certificate gives the checks only one of them.
func TestCertificatesOfBothKeyTypes(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const name = "www.shop.example"
	shortRSA, longRSA := selfSigned(t, name, "rsa", "1"), selfSigned(t, name, "rsa", "90")
	shortECDSA, longECDSA := selfSigned(t, name, "ecdsa", "1"), selfSigned(t, name, "ecdsa", "90")
	var rsaFirst tls.Config // as Apache chooses for the checks
	for _, file := range []string{longRSA, shortECDSA} {
		pair, err := tls.LoadX509KeyPair(file, file+".key")
		if err != nil {
			t.Fatal(err)
		}
		rsaFirst.Certificates = append(rsaFirst.Certificates, pair)
	}
	prefersRSA, _ := counted(t, &rsaFirst, func(http.ResponseWriter, *http.Request) {})
	prefersECDSA := startHAProxy(t, "accept-proxy ssl crt "+shortRSA+" crt "+longECDSA, "")
	foreignDefault := startHAProxy(t, "ssl crt "+selfSigned(t, "other.example", "rsa", "1")+" crt "+longECDSA, "")
	single := startHAProxy(t, "ssl crt "+longRSA, "")
	targets := map[string]Target{
		"prefers RSA":     httpTarget(prefersRSA, HTTP{URL: "https://{address}/", Host: name, TLS: TLS{CAFile: longRSA}}),
		"prefers ECDSA":   tcpTarget(prefersECDSA, TCP{TLS: &TLS{ServerName: name, SkipVerify: true}, Proxy: ProxyV2}),
		"foreign default": tcpTarget(foreignDefault, TCP{TLS: &TLS{ServerName: name, SkipVerify: true}}),
		"single":          tcpTarget(single, TCP{TLS: &TLS{ServerName: name, SkipVerify: true}}),
	}
	var list []Target
	configured := map[policy.TargetID]policy.Target{}
	for label, target := range targets {
		target.ID = policy.TargetID(label)
		list = append(list, target.At(netip.MustParseAddr("127.0.0.1")))
		configured[target.ID] = policy.Target{Address: label}
	}
	p := New(Config{}, func(policy.Observation) {}, discard(), nil)
	p.Set(list)
	start(t, p)
	seen := func() (found []string) {
		for _, s := range p.Served(configured) {
			for _, c := range s.Certificates {
				found = append(found, s.Address+": "+c.Name)
			}
		}
		return found
	}
	want := []string{
		"foreign default: www.shop.example",
		"prefers ECDSA: www.shop.example (RSA)", "prefers ECDSA: www.shop.example",
		"prefers RSA: www.shop.example (ECDSA)", "prefers RSA: www.shop.example",
		"single: www.shop.example",
	}
	testkit.Until(t, "the second certificates", func() bool { return len(seen()) >= len(want) })
	p.askTargets(t.Context()) // the pass may not have reached the servers with one certificate
	if found := seen(); !slices.Equal(found, want) {
		t.Errorf("found %q, expected %q", found, want)
	}
}

// secondsWatch is a prober with one target, whose checks the test plays.
type secondsWatch struct {
	*Prober
	presented *presented
	server    netip.AddrPort
	conns     atomic.Int32
}

func newSecondsWatch(t *testing.T, serve func(*secondsWatch, net.Conn)) *secondsWatch {
	t.Helper()
	w := &secondsWatch{Prober: New(Config{}, func(policy.Observation) {}, discard(), nil)}
	port := listen(t, "tcp4", "127.0.0.1:0", func(c net.Conn) {
		w.conns.Add(1)
		serve(w, c)
	})
	w.server = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)
	target := tcpTarget(port, TCP{TLS: &TLS{SkipVerify: true}}).At(w.server.Addr())
	target.ID, target.Interval, target.Timeout = "shop", 5*time.Minute, 500*time.Millisecond
	w.Set([]Target{target})
	w.presented = &tlsClientOf(w.targets["shop"].checker).presented
	return w
}

// check notes a handshake for each name, as a check with redirects does.
func (w *secondsWatch) check(at time.Time, names ...string) {
	for _, name := range names {
		leaf := &x509.Certificate{DNSNames: []string{name}}
		w.presented.noteHost(tlsRoute{addr: w.server, config: &tls.Config{ServerName: name}}, leaf, at)
		w.presented.note([]*x509.Certificate{leaf}, at)
	}
}

func hangUp(_ *secondsWatch, c net.Conn) { _ = c.Close() }

func TestSecondCertificateStays(t *testing.T) {
	t.Parallel()
	second := policy.Certificate{Name: "www (ECDSA)"}
	earlier := time.Now().Add(-5 * time.Minute)
	t.Run("between rare checks with a redirect", func(t *testing.T) {
		w := newSecondsWatch(t, hangUp)
		w.check(earlier, "shop", "www")
		w.presented.noteSecond(tlsHost{w.server, "www"}, &secondChain{certificates: []policy.Certificate{second}}, time.Now())
		w.check(time.Now(), "shop", "www")
		w.askTargets(t.Context())
		if !slices.Contains(w.presented.list(), second) {
			t.Error("it was forgotten")
		}
		w.check(time.Now().Add(10*time.Minute), "shop")
		w.askTargets(t.Context())
		if slices.Contains(w.presented.list(), second) {
			t.Error("it has outlived the redirect")
		}
	})
	t.Run("while a balancer has no servers", func(t *testing.T) {
		w := newSecondsWatch(t, hangUp)
		w.check(time.Now(), "www")
		w.presented.noteSecond(tlsHost{w.server, "www"}, &secondChain{certificates: []policy.Certificate{second}}, earlier)
		w.askTargets(t.Context())
		if !slices.Contains(w.presented.list(), second) {
			t.Error("it was forgotten")
		}
		w.presented.noteSecond(tlsHost{w.server, "www"}, nil, time.Now())
		if slices.Contains(w.presented.list(), second) {
			t.Error("it has outlived two refusals")
		}
	})
}

func TestNoNeedlessHandshakesForSecondCertificates(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		serve func(*secondsWatch, net.Conn)
		want  int32
	}{
		"refusing": {hangUp, 2},
		"silent":   {func(_ *secondsWatch, c net.Conn) { _, _ = io.Copy(io.Discard, c) }, 2},
		"cut":      {func(w *secondsWatch, c net.Conn) { w.Cut([]policy.TargetID{"shop"}); hangUp(w, c) }, 1},
		"removed":  {func(w *secondsWatch, c net.Conn) { w.Set(nil); hangUp(w, c) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newSecondsWatch(t, tc.serve)
			w.check(time.Now(), "shop", "www")
			w.askTargets(t.Context())
			w.askTargets(t.Context())
			if found := w.conns.Load(); found != tc.want {
				t.Errorf("found %d connections, expected %d", found, tc.want)
			}
		})
	}
}

func TestRejectedSecondCertificate(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const name = "www.shop.example"
	files := []string{selfSigned(t, name, "rsa", "90"), selfSigned(t, name, "ecdsa", "90")}
	var server tls.Config
	var issuers []byte
	for _, file := range files {
		pair, err := tls.LoadX509KeyPair(file, file+".key")
		if err != nil {
			t.Fatal(err)
		}
		server.Certificates = append(server.Certificates, pair)
		issuers = append(issuers, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})...)
	}
	dir := t.TempDir()
	testkit.WriteFiles(t, dir, map[string]string{"both.pem": string(issuers)})
	port, _ := counted(t, &server, func(http.ResponseWriter, *http.Request) {})
	var list []Target
	configured := map[policy.TargetID]policy.Target{}
	for label, settings := range map[string]TLS{"trusted": {CAFile: dir + "/both.pem"}, "unknown": {CAFile: files[0]}, "unverified": {SkipVerify: true}} {
		target := httpTarget(port, HTTP{URL: "https://{address}/", Host: name, TLS: settings})
		target.ID = policy.TargetID(label)
		list = append(list, target.At(netip.MustParseAddr("127.0.0.1")))
		configured[target.ID] = policy.Target{Site: "remote", Address: label}
	}
	p := New(Config{}, func(policy.Observation) {}, discard(), nil)
	p.Set(list)
	start(t, p)
	testkit.Until(t, "the first checks", func() bool { return len(p.Served(configured)) == len(list) })
	p.askTargets(t.Context())
	alarms := ServedAlarms(p.Served(configured), time.Now())
	if len(alarms) != 1 || alarms[0].Cause != "certificate/unknown/second" || !strings.Contains(alarms[0].Reason, "unknown authority") {
		t.Errorf("found %+v, expected an alarm about the unknown issuer", alarms)
	}
}
