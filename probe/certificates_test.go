package probe

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

func TestCertificatesOfTargets(t *testing.T) {
	ca := newTestCA(t)
	serve := func(left time.Duration, name string) (uint16, string) {
		files := ca.writeUntil(t, t.TempDir(), time.Now().Add(left), name)
		cert, err := tls.LoadX509KeyPair(files.cert, files.key)
		if err != nil {
			t.Fatal(err)
		}
		port, _ := counted(t, &tls.Config{Certificates: []tls.Certificate{cert}}, func(http.ResponseWriter, *http.Request) {})
		return port, files.ca
	}
	redirect := func(host string, port uint16) uint16 {
		first, _ := counted(t, nil, func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, fmt.Sprintf("https://%s:%d/", host, port), http.StatusFound)
		})
		return first
	}
	const name = "www.shop.example"
	soon, caFile := serve(10*time.Minute, name)
	expired, _ := serve(-time.Minute, name)
	foreign, _ := serve(10*time.Minute, "localhost")
	verify := TLS{CAFile: caFile, ServerName: name}
	const expiresSoon = "critical: a certificate of lb.example at remote expires soon"
	for _, tc := range []struct {
		name   string
		target Target
		want   string
	}{
		{"https", httpTarget(soon, HTTP{URL: "https://{address}/", TLS: verify}), expiresSoon},
		{"wrong status", httpTarget(soon, HTTP{URL: "https://{address}/", TLS: verify, Expect: Statuses{{204, 204}}}), expiresSoon},
		{"not verified", tcpTarget(soon, TCP{TLS: &TLS{SkipVerify: true}}), expiresSoon},
		{"rejected", tcpTarget(expired, TCP{TLS: &verify}), "critical: a certificate of lb.example at remote has expired"},
		{"redirect", httpTarget(redirect(name, soon), HTTP{Host: name, FollowRedirects: 1, TLS: verify}), expiresSoon},
		{"redirect to another server", httpTarget(redirect("localhost", foreign), HTTP{FollowRedirects: 1, TLS: verify}), ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			checked := make(chan struct{}, 1)
			p := New(Config{}, func(policy.Observation) {
				select {
				case checked <- struct{}{}:
				default:
				}
			}, discard(), nil)
			tc.target.ID = "x"
			p.Set([]Target{tc.target.At(netip.MustParseAddr("127.0.0.1"))})
			start(t, p)
			testkit.Until(t, "a result", func() bool { return len(checked) > 0 })
			found := ""
			for _, a := range ServedAlarms(p.Served(map[policy.TargetID]policy.Target{"x": {Site: "remote", Address: "lb.example"}}), time.Now()) {
				found += fmt.Sprintf("%s: %s", a.Severity, a.Title)
			}
			if found != tc.want {
				t.Errorf("found %q, expected %q", found, tc.want)
			}
		})
	}
}

// One of two servers behind an address still has the former certificate.
func TestReplacedCertificatesAreForgotten(t *testing.T) {
	now := time.Now()
	former, renewed := []*x509.Certificate{{NotAfter: now}}, []*x509.Certificate{{NotAfter: now.Add(time.Hour)}}
	var p presented
	p.note(former, now)
	p.note(renewed, now.Add(forgetAfter))
	if found := p.list(); len(found) != 2 {
		t.Errorf("found %v, expected both certificates", found)
	}
	p.note(renewed, now.Add(forgetAfter+time.Second))
	if found := p.list(); len(found) != 1 || found[0] != policy.CertificateOf(renewed[0]) {
		t.Errorf("found %v, expected the renewed certificate", found)
	}
}

func TestNeedlessCrossSignatureIsLeftOut(t *testing.T) {
	now := time.Now()
	leaf, root, crossSigned := &x509.Certificate{NotAfter: now.Add(time.Hour)}, &x509.Certificate{NotAfter: now.Add(2 * time.Hour)}, &x509.Certificate{NotAfter: now}
	chain := chainOf(tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{leaf, crossSigned, root}, {leaf, root}}})
	if len(chain) != 2 {
		t.Errorf("found %d certificates, expected the leaf and the root", len(chain))
	}
}
