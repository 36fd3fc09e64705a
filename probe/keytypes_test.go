package probe

import (
	"crypto/tls"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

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
	if found := seen(); !slices.Equal(found, want) {
		t.Errorf("found %q, expected %q", found, want)
	}
}
