package main

import (
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestFrontPage sets up the three name servers of the README with the plain program. TestTour in cmd/pharos runs its other commands.
func TestFrontPage(t *testing.T) {
	tier.System(t)
	t.Parallel()
	r := newReader(t, lab.Default())
	for _, name := range []string{"city-a", "city-b"} {
		web := r.lab.Site(name).AddMachine("web-"+name, 10)
		r.hosts["web-"+name] = web
		r.copyTo(web, "examples/traffic/haproxy.cfg", "/etc/haproxy/")
		r.must(r.paste(web, "sh", r.lab.Dir()+"/bin/systemctl start haproxy"))
	}
	for _, s := range r.sites {
		r.must(r.paste(s.edge, "sh", "ln -s "+r.lab.Dir()+"/bin/pharos /usr/local/bin/"))
	}
	page := testkit.Section(document(t, "README.md"), "Three name servers that fail over")
	r.read(t, page, func(i instruction) error {
		switch i.action {
		case "configuration":
			return r.distribute(i.block)
		case "serve on":
			return r.pasteOn(i.hosts, "NAME=$HOSTNAME; exec &>/var/log/pharos.log </dev/null; setsid -f "+strings.Replace(i.block, "NAME", "$NAME", 1))
		case "stop the web server":
			return r.hosts["web-"+i.hosts[0]].KillAll()
		}
		return r.follow(i)
	})
}

// distribute gives each host the files that the README names: the gossip key of the first host, a zone, and a configuration.
// The zone has an address for the steered name, as that of a reader would.
func (r *reader) distribute(config string) error {
	for _, s := range r.sites {
		key, err := run(s.edge, "pharos cluster key show")
		if err != nil {
			return err
		}
		config = string(withKey([]byte(config), s.name, key))
	}
	gossipKey, err := os.ReadFile(r.sites[0].edge.Path("/etc/pharos/gossip.keys"))
	if err != nil {
		return err
	}
	for _, s := range r.sites {
		testkit.WriteFiles(r.t, s.edge.Path("/etc/pharos"), map[string]string{
			"pharos.yaml":       config,
			"gossip.keys":       string(gossipKey),
			"shop.example.zone": document(r.t, "examples/traffic/shop.example.zone") + "www IN A 192.0.2.1\n",
		})
	}
	return nil
}

// copyTo copies a file or a folder of the repository to a folder of a host.
func (r *reader) copyTo(m *lab.Machine, name, folder string) {
	r.t.Helper()
	_, err := run(m, fmt.Sprintf("mkdir -p %s; cp -R %s %[1]s", folder, testkit.Path(r.t, name)))
	r.must(err)
}

// TestTrafficGuide runs the commands of docs/traffic.md, with BIRD as the router and Pebble as the certificate authority.
func TestTrafficGuide(t *testing.T) {
	tier.Soak(t, 3*time.Minute)
	t.Parallel()
	topology := lab.Default()
	topology.Cores = true
	r := newReader(t, topology)
	r.copyTo(r.internet, "examples/traffic", "/root/examples")
	r.addRouter()
	r.startAuthority()
	r.read(t, document(t, "docs/traffic.md"), func(i instruction) error {
		if verb, found := strings.CutSuffix(i.action, " the web server"); found {
			return r.pasteOn(i.hosts, "systemctl "+verb+" haproxy")
		}
		return r.follow(i)
	})
	names, err := run(r.sites[0].edge, "openssl x509 -noout -ext subjectAltName -in /etc/letsencrypt/live/shop.example/cert.pem")
	if err != nil || !regexp.MustCompile(`DNS:\*\.shop\.example\b`).MatchString(names) {
		t.Errorf("found a certificate for %q, expected *.shop.example: %v", names, err)
	}
}

// addRouter turns the core router of the first site into the host "router", to which the workstation routes the VIP.
func (r *reader) addRouter() {
	r.t.Helper()
	at := r.lab.Site(r.sites[0].name)
	router := at.AddCoreMachine("router")
	at.Publish(netip.MustParseAddr(lab.VIP), router)
	// The lab's route has a source address that only the first site can answer.
	r.must(r.paste(r.internet, "sh", fmt.Sprintf("ip route replace $(ip route show %s | sed 's/src [^ ]*/src %s/')", lab.VIP, r.internet.Address)))
	r.hosts["router"] = router
	r.copyTo(router, "examples/traffic/bird.conf", "/root")
	r.must(r.paste(router, "sh", fmt.Sprintf(`ln -s %s/{apt,bin/systemctl} /usr/local/bin/
		sysctl net.ipv4.ip_forward=0 net.ipv4.fib_multipath_hash_policy=0 # as on a new host`, r.lab.Dir())))
}

// startAuthority starts Pebble on the workstation, and makes it the default of certbot on the first host.
// Pebble validates a challenge at the node of the last host, so the record must have reached another site.
func (r *reader) startAuthority() {
	r.t.Helper()
	address, nameServer := r.internet.Address, r.sites[2].edge.Address
	certificate, err := run(r.internet, fmt.Sprintf(`cd
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=IP:%s -keyout pebble.key -out pebble.pem
		echo '{"pebble": {"listenAddress": ":443", "certificate": "pebble.pem", "privateKey": "pebble.key"}}' >pebble.json
		PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 setsid -f pebble -config pebble.json -dnsserver %s:53 </dev/null &>/var/log/pebble.log
		cat pebble.pem`, address, nameServer))
	r.must(err)
	// The settings also stand for the answers of the reader to the questions of certbot.
	r.must(r.paste(r.sites[0].edge, "sh", fmt.Sprintf(`echo '%s' >>/etc/ssl/certs/ca-certificates.crt
		printf '%%s\n' '' 'server = https://%s/dir' non-interactive agree-tos register-unsafely-without-email >>/etc/letsencrypt/cli.ini`, certificate, address)))
}
