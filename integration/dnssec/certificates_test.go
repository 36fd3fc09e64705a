package dnssec

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

const (
	challenge = "_acme-challenge." + Zone
	pebble    = "10.0.9.1"
	forwarder = "10.0.9.2"
)

// guide returns the first block of code in docs/certificates.md that has a text.
func guide(n *Network, text string) string {
	page, err := os.ReadFile(testkit.Path(n.t, "docs/certificates.md"))
	n.must(err)
	for _, block := range regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	n.t.Fatalf("no block of the guide has %q", text)
	return ""
}

// startWithUpdates returns a cluster with Knot as its secondary, and with the keys of the guide.
func startWithUpdates(n *Network, key Key) *Cluster {
	n.MustRun("sh", "-ec", "umask 077\n"+guide(n, "tsig-keygen"))
	n.Write(map[string]string{"shop.zone": ZoneFile(1, "vpn A 192.0.2.1")})
	n.Balancer(lbA)
	c := n.StartCluster(strings.Replace(withKnot(key), "dns:\n", guide(n, "updates:"), 1))
	n.StartSecondary(Knot, knot, "")
	testkit.Eventually(n.t, n.Answers(knot, "www."+Zone, lbA))
	return c
}

// secretOf returns the secret of a key of the guide.
func secretOf(n *Network, site string) string {
	return regexp.MustCompile(`secret "(.*?)"`).FindStringSubmatch(n.Read("acme-" + site + ".key"))[1]
}

// startForwarder passes each query to a random node or secondary, and to the next if that does not
// run. It returns the number of TXT queries that each has answered.
func startForwarder(n *Network) map[string]*atomic.Int32 {
	servers := append(NodeAddresses(), knot)
	answered := map[string]*atomic.Int32{}
	for _, server := range servers {
		answered[server] = new(atomic.Int32)
	}
	conn, err := n.Host(forwarder).ListenPacket("udp", ":53")
	n.must(err)
	started := make(chan struct{})
	s := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }}
	s.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		for _, i := range rand.Perm(len(servers)) {
			var answer *dns.Msg
			err := n.Router.Do(func() (err error) {
				answer, _, err = (&dns.Client{Timeout: 500 * time.Millisecond}).Exchange(query, net.JoinHostPort(servers[i], "53"))
				return err
			})
			if err != nil {
				continue
			}
			if query.Question[0].Qtype == dns.TypeTXT {
				answered[servers[i]].Add(1)
			}
			_ = w.WriteMsg(answer)
			return
		}
	})
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.ActivateAndServe() })
	<-started
	n.t.Cleanup(func() {
		_ = s.Shutdown()
		serving.Wait()
	})
	return answered
}

// startPebble starts a certificate authority that validates each challenge at once, and never reuses one.
func startPebble(n *Network) {
	n.MustRun("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=pebble",
		"-addext", "subjectAltName=IP:"+pebble, "-keyout", "pebble.key", "-out", "pebble.pem")
	n.Write(map[string]string{"pebble.json": `{"pebble": {"listenAddress": ":443", "certificate": "pebble.pem", "privateKey": "pebble.key"}}`})
	cmd := exec.Command("pebble", "-config", "pebble.json", "-dnsserver", forwarder+":53")
	cmd.Dir = n.Dir
	cmd.Env = append(os.Environ(), "PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0", "PEBBLE_WFE_NONCEREJECT=0")
	process := testkit.Start(n.t, n.Host(pebble), cmd, testkit.NewLog(n.t, "pebble"))
	testkit.Eventually(n.t, testkit.WhileRunning(process, func() error {
		_, err := n.Run("curl", "-sS", "--cacert", "pebble.pem", "https://"+pebble+"/dir")
		return err
	}))
}

// acmeClient gets a certificate with a command of the guide.
type acmeClient struct {
	script      string // adds the flags for Pebble to the command
	certificate string // its file, in the folder of the network
}

func certbot(n *Network, site, node string) acmeClient {
	values := strings.NewReplacer("NODE", node, "KEY", site, "SECRET", secretOf(n, site))
	n.Write(map[string]string{"pharos.ini": values.Replace(guide(n, "dns_rfc2136_server"))})
	return acmeClient{`certbot() {
		REQUESTS_CA_BUNDLE=pebble.pem command certbot "$@" --server https://` + pebble + `/dir --force-renewal \
		--non-interactive --agree-tos --register-unsafely-without-email --config-dir certbot --work-dir certbot --logs-dir certbot
	}
	` + guide(n, "certbot certonly"), "certbot/live/shop.example/cert.pem"}
}

func lego(n *Network, site, node string) acmeClient {
	n.Write(map[string]string{"pharos.secret": secretOf(n, site)})
	return acmeClient{`lego() {
		LEGO_CA_CERTIFICATES=pebble.pem command lego --server https://` + pebble + `/dir --dns.resolvers ` + forwarder + ` --path lego "$@"
	}
	` + strings.NewReplacer("=NODE", "="+node, "=KEY", "="+site).Replace(guide(n, "lego --email")), "lego/certificates/shop.example.crt"}
}

// renew gets a certificate, and returns its serial number.
func (c acmeClient) renew(n *Network) (string, error) {
	if _, err := n.Run("bash", "-ec", c.script); err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(n.Dir, c.certificate))
	if err != nil {
		return "", err
	}
	block, _ := pem.Decode(text)
	certificate, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return "", err
	}
	return certificate.SerialNumber.String(), cmp.Or(certificate.VerifyHostname("shop.example"), certificate.VerifyHostname("any.shop.example"))
}

// The node that restarts is the one that writes the versions for the secondary.
func TestCertificatesFromTwoSites(t *testing.T) {
	tier.Soak(t, 4*time.Minute) // lego waits 5 s for each validation
	const rounds, withRestarts = 15, 5
	n := NewNetwork(t)
	c := startWithUpdates(n, n.NewKey("ECDSAP256SHA256"))
	answered := startForwarder(n)
	startPebble(n)
	clients := []acmeClient{certbot(n, "city-a", NodeB), lego(n, "remote", NodeC)}
	var issued sync.Map
	for round := range rounds {
		var renewing sync.WaitGroup
		for _, client := range clients {
			renewing.Go(func() {
				serial, err := client.renew(n)
				if _, known := issued.LoadOrStore(serial, true); err != nil || known {
					t.Errorf("round %d has no new %s: %v", round, client.certificate, err)
				}
			})
		}
		done, finish := context.WithCancel(t.Context())
		go func() {
			renewing.Wait()
			finish()
		}()
		for restarts := 0; round >= rounds-withRestarts && done.Err() == nil; restarts++ {
			if restarts%2 == round%2 {
				c.Nodes[0].Kill()
			} else {
				c.Nodes[0].Stop(testkit.Timeout)
			}
			c.Nodes[0].Start()
			select { // it answers for a while, at another moment of each renewal
			case <-time.After(rand.N(time.Second)):
			case <-done.Done():
			}
		}
		<-done.Done()
	}
	for _, node := range c.Nodes[1:] {
		for _, line := range regexp.MustCompile(`.*not confirmed everywhere.*`).FindAllString(node.Log.Text(), -1) {
			t.Log(line)
		}
	}
	for server, count := range answered {
		t.Logf("%s has answered %d queries", server, count.Load())
		if count.Load() == 0 {
			t.Errorf("%s was never asked", server)
		}
		testkit.Eventually(t, hasTexts(n, server, "placeholder"))
	}
}

// hasTexts returns a check that a server answers the challenge with exactly these values.
func hasTexts(n *Network, server string, want ...string) func() error {
	return func() error {
		answer, err := n.Ask(server, challenge, dns.TypeTXT)
		if err != nil {
			return err
		}
		var found []string
		for _, rr := range answer.Answer {
			if txt, ok := rr.(*dns.TXT); ok && txt.Hdr.Ttl == 1 {
				found = append(found, txt.Txt...)
			}
		}
		slices.Sort(found)
		if !slices.Equal(found, want) {
			return fmt.Errorf("%s answers with %q, expected %q", server, found, want)
		}
		return nil
	}
}

func TestUpdatesWithNsupdate(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	key := n.NewKey("ED25519")
	c := startWithUpdates(n, key)
	resolver := n.StartResolver(n.StartParent(key))
	n.must(validates(resolver, challenge, dns.TypeTXT, "placeholder")())
	nsupdate := func(keyFile, node, change string) error {
		script := strings.NewReplacer("KEY_FILE", keyFile, "NODE", node).Replace(guide(n, "nsupdate -k"))
		if change != "" {
			script = regexp.MustCompile("(?m)^update .*").ReplaceAllLiteralString(script, change)
		}
		_, err := n.Run("sh", "-ec", script)
		return err
	}
	everywhere := func(want ...string) {
		t.Helper()
		for _, server := range append(NodeAddresses(), knot) {
			n.must(hasTexts(n, server, want...)()) // without a wait
		}
	}
	n.must(nsupdate("acme-city-a.key", NodeA, ""))
	n.must(nsupdate("acme-remote.key", NodeC, "update add "+challenge+" 300 TXT first"))
	everywhere("a test", "first", "placeholder")
	testkit.Eventually(t, validates(resolver, challenge, dns.TypeTXT, "a test", "first", "placeholder"))

	// A delete reaches the values that other nodes have accepted, but not those of other keys.
	n.must(nsupdate("acme-remote.key", NodeB, "update delete "+challenge+" TXT\nupdate add "+challenge+" 300 TXT second"))
	everywhere("a test", "placeholder", "second")

	n.Write(map[string]string{"md5.key": strings.Replace(n.Read("acme-remote.key"), "hmac-sha256", "hmac-md5", 1)})
	for _, refused := range []struct{ key, change, reason string }{
		{"acme-remote.key", "update add " + challenge + " 1 CNAME evil.example.", "found the type CNAME"},
		{"acme-remote.key", "update add " + challenge + " 1 TXT third\nupdate add vpn." + Zone + " 1 TXT third", "found the name vpn." + Zone},
		{"md5.key", "zone " + Zone + "\nupdate add " + challenge + " 1 TXT third", "found the algorithm hmac-md5"},
	} {
		err := nsupdate(refused.key, NodeB, refused.change)
		if err == nil || !strings.Contains(c.Nodes[1].Log.Text(), refused.reason) {
			t.Errorf("%q ends with %v, expected a refusal with %q in the log", refused.change, err, refused.reason)
		}
	}
	for _, node := range c.Nodes {
		node.Kill()
	}
	c.Start()
	everywhere("a test", "placeholder", "second")

	// The other nodes would reject the values of a lost site.
	_, err := c.Nodes[0].Run("site", "lost", "remote", "--reason", "test", "--break-glass", "reachable-site")
	n.must(err)
	testkit.Eventually(t, prints(c.Nodes[2], "site lost", "status", "--verbose"))
	if err := nsupdate("acme-remote.key", NodeC, ""); err == nil || !strings.Contains(c.Nodes[2].Log.Text(), "site remote is declared lost") {
		t.Errorf("the update at a lost site ends with %v", err)
	}
}

// One key floods all nodes. Orders still reach the nodes and the secondary, the other key still works,
// and the audit has nothing of the flood.
func TestFloodOfUpdates(t *testing.T) {
	tier.System(t)
	n := NewNetwork(t)
	c := startWithUpdates(n, n.NewKey("ED25519"))
	secrets := map[string]string{"remote.": secretOf(n, "remote"), "city-a.": secretOf(n, "city-a")}
	replace := func(node, key, value string) (rcode int) {
		m := new(dns.Msg).SetUpdate(Zone)
		record := []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: challenge, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{value}}}
		m.RemoveRRset(record)
		m.Insert(record)
		m.SetTsig(key, dns.HmacSHA256, 300, time.Now().Unix())
		rcode = -1
		_ = n.Router.Do(func() error {
			answer, _, err := (&dns.Client{Net: "tcp", TsigSecret: secrets, Timeout: 20 * time.Second}).Exchange(m, node+":53")
			if err == nil {
				rcode = answer.Rcode
			}
			return err
		})
		return rcode
	}
	flood, stop := context.WithCancel(t.Context())
	var flooding sync.WaitGroup
	var accepted atomic.Int32
	defer flooding.Wait()
	defer stop()
	for i := range 48 {
		flooding.Go(func() {
			for flood.Err() == nil {
				if replace(NodeAddresses()[i%3], "remote.", fmt.Sprint(rand.Uint64())) == dns.RcodeSuccess {
					accepted.Add(1)
				}
			}
		})
	}
	testkit.Until(t, "the flood has used all its slots", func() bool { return accepted.Load() > 180 })
	for i := range 5 {
		address := fmt.Sprint("192.0.2.", 100+i)
		_, err := c.Nodes[0].Run("override", "set", "vpn."+Zone, address, "--reason", "test")
		n.must(err)
		n.must(n.Answers(NodeC, "vpn."+Zone, address)())
		testkit.Eventually(t, n.Answers(knot, "vpn."+Zone, address))
		if rcode := replace(NodeA, "city-a.", "kept"); rcode != dns.RcodeSuccess {
			t.Errorf("the other key gets the rcode %d", rcode)
		}
	}
	stop()
	flooding.Wait()
	if rcode := replace(NodeA, "remote.", "last"); rcode != dns.RcodeSuccess {
		t.Errorf("the key gets the rcode %d after its flood", rcode)
	}
	testkit.Eventually(t, hasTexts(n, knot, "kept", "last", "placeholder"))
	audit, err := c.Nodes[0].Run("audit", "list")
	n.must(err)
	if strings.Count(audit, "override set") != 5 || strings.Contains(audit, challenge) {
		t.Errorf("the audit:\n%s", audit)
	}
}
