package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// reader follows docs/by-hand.md, on one host in each site.
type reader struct {
	*faults
	variables string // that each terminal has
	printed   int    // bytes of the customer's output before the last event
}

// privateKey is in the first line of such a file.
const privateKey = "PRIVATE KEY-----"

// TestSetupByHand runs the commands of docs/by-hand.md, and expects the output that the page shows.
func TestSetupByHand(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	t.Parallel()
	r := newReader(t)
	secretsOfDebian := r.filesWith(r.sites[0], privateKey)
	page := r.document("docs/by-hand.md")
	blocks := 0
	for _, m := range testkit.Instruction.FindAllStringSubmatch(page, -1) {
		began := time.Now()
		r.must(r.follow(m[1], strings.Fields(m[2]), m[3], m[4]))
		t.Logf("%s %s: %s", m[1], m[2], time.Since(began).Round(100*time.Millisecond))
		blocks += strings.Count(m[0], "```")
	}
	if blocks != strings.Count(page, "```") {
		t.Error("found a block without a comment that says where it runs")
	}
	r.checkOrders(t)
	for _, s := range r.sites {
		files := slices.DeleteFunc(r.filesWith(s, r.secrets(s)...), func(f string) bool { return slices.Contains(secretsOfDebian, f) })
		if expected := map[string]int{"city-a": 7, "city-b": 7, "remote": 8}[s.name]; len(files) != expected {
			t.Errorf("%s: found secrets in %q, expected the %d files that the page names", s.name, files, expected)
		}
	}
}

// apt stands in for the installation of packages. The machines share /usr, which has those of Debian.
const apt = `#!/bin/bash
set -e
for package in "${@:3}"; do
  case $package in
    postgresql) %[2]s --start ;;
    ./pharos_*.deb)
      test -f "$package"
      cd %[1]s
      mount -t overlay -o lowerdir=share:/usr/share overlay /usr/share
      ln -s $PWD/bin/pharos /usr/local/bin/
      install -D -m 644 -t /etc/pharos deploy/package/{pharos.yaml,example.com.zone}
      install -m 644 deploy/package/default /etc/default/pharos
      install -m 644 deploy/pharos.service /etc/systemd/system/
      install -m 644 deploy/pharos.service /etc/systemd/system/pharos-replicate.service
      cp -r deploy/drop-ins/pharos-replicate /etc/systemd/system/pharos-replicate.service.d
      sh deploy/package/postinstall configure ;;
    *) command -v "$package" ;;
  esac
done
`

// newReader returns a reader with three empty hosts, and a workstation whose key logs in to them.
func newReader(t *testing.T) *reader {
	t.Helper()
	topology := lab.Default()
	topology.Bare = true
	d := &deployment{t: t, engine: postgresql.installed(t), lab: lab.New(t, topology), variant: variant{app: &ownShop}}
	for _, spec := range topology.Sites {
		host := d.lab.Site(spec.Name).AddMachine("host-"+spec.Name, 5)
		d.sites = append(d.sites, &site{name: spec.Name, node: spec.Name, edge: host, database: host})
	}
	d.internet = d.lab.AddInternetMachine("workstation", webhook.Addr())
	t.Cleanup(d.printLogs)
	d.copyRepository()
	dir := d.lab.Dir()
	d.must(os.WriteFile(dir+"/apt", fmt.Appendf(nil, apt, dir, d.engine.install), 0o755))

	// The agent stands for the one that 'ssh -A' forwards, and accept-new for the reader's "yes".
	const login = `install -d -m 700 ~/.ssh; ssh-agent -a /run/agent >/dev/null; SSH_AUTH_SOCK=/run/agent ssh-add -q $LAB/login
		printf 'IdentityAgent /run/agent\nStrictHostKeyChecking accept-new\n' >~/.ssh/config`
	_, err := run(d.internet, "LAB="+dir+`
		mkdir -m 755 $LAB/share; ln -s $LAB $LAB/share/pharos; ssh-keygen -q -t ed25519 -N '' -f $LAB/login
		mkdir ~/bin ~/dist; cp $LAB/bin/shop ~/bin/; touch ~/dist/pharos_0_amd64.deb; ln -s /bin/true /usr/local/bin/make; ln -s /bin/true /usr/local/bin/go
		`+login)
	d.must(err)
	d.must(d.forSites(d.sites, func(s *site) error {
		_, err := run(s.edge, "LAB="+dir+"; hostname "+s.name+"\n"+login+`
			cp $LAB/login.pub ~/.ssh/authorized_keys
			rm /usr/local/bin/{pharos,shop,versitygw}; ln -s $LAB/apt /usr/local/bin/
			printf '127.0.0.1 localhost\n127.0.1.1 %s\n' $(hostname) >/etc/hosts; echo nameserver 127.0.0.53 >/etc/resolv.conf
			mkdir -m 755 $LAB/srv-$HOSTNAME; mount --bind $LAB/srv-$HOSTNAME /srv # tmpfs has extended attributes since Linux 6.6 only
			systemctl start ssh`)
		return err
	}))
	return &reader{faults: newFaults(d)}
}

// follow carries out one instruction.
func (r *reader) follow(action string, hosts []string, language, block string) error {
	if slices.Equal(hosts, []string{"workstation"}) {
		_, err := run(r.internet, "cd; "+block)
		return err
	}
	sites := slices.DeleteFunc(slices.Clone(r.sites), func(s *site) bool { return !slices.Contains(hosts, s.name) })
	if len(sites) != len(hosts) {
		return fmt.Errorf("found %q, expected names of hosts", hosts)
	}
	if action == "on" || action == "power off" {
		r.printed = len(r.customerOutput())
	}
	switch action {
	case "variables":
		r.variables = "cd; " + block
		return nil
	case "on", "repeat on":
		return r.forSites(sites, func(s *site) error {
			if action == "on" {
				return r.paste(s, language, block)
			}
			return testkit.Poll{Every: time.Second}.Until(func() error { return r.paste(s, language, block) })
		})
	case "customer on":
		return r.paste(sites[0], "sh", fmt.Sprintf("setsid bash -c '%s' </dev/null &>/dev/null & echo $! >/run/customer", block))
	case "the customer prints":
		return testkit.Poll{}.Until(func() error { return testkit.Shows(r.customerOutput()[r.printed:], block) })
	case "the customer stops":
		return r.paste(r.sites[2], "sh", "kill -- -$(cat /run/customer)")
	case "power off":
		return r.powerOff(sites)
	case "power on":
		clear(r.dark)
		r.setCables()
		err := r.paste(sites[0], "sh", "systemctl start shop pharos")
		r.startDatabase(sites[0].database)
		return err
	}
	return fmt.Errorf("found the unknown instruction %q", action)
}

// paste runs a block in the terminal of a host. In a console block, "$ " starts a command, and its output follows.
// The reader answers each question with yes.
func (r *reader) paste(s *site, language, block string) error {
	if language == "sh" {
		_, err := run(s.edge, r.variables+block)
		return err
	}
	for _, part := range strings.Split("\n"+block, "\n$ ")[1:] {
		command, expected, _ := strings.Cut(part, "\n")
		out, err := run(s.edge, r.variables+"exec 2>&1 <<<yes; "+command)
		if strings.HasPrefix(command, "pharos doctor") && strings.Contains(out, "warning") {
			err = fmt.Errorf("found a warning in:\n%s", out)
		}
		if err == nil {
			err = testkit.Shows(out, strings.ReplaceAll(expected, "? yes", "?"))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	return nil
}

func (r *reader) customerOutput() string {
	text, _ := os.ReadFile(r.sites[2].edge.Path("/root/orders.log")) // it is missing until the customer starts
	return string(text)
}

// checkOrders looks for the row and the file of each acknowledged order at city-a. It does not rely on
// the count of the page.
func (r *reader) checkOrders(t *testing.T) {
	rows, err := run(r.sites[0].edge, `sudo -iu postgres psql -At shop -c 'SELECT id FROM orders'`)
	files, failed := r.app.readFiles(r.sites[0].edge.Path("/srv/shop/uploads"))
	r.must(errors.Join(err, failed))
	acknowledged := regexp.MustCompile(`(?m)^(\d+) \{`).FindAllStringSubmatch(r.customerOutput(), -1)
	for _, order := range acknowledged {
		hasFile := slices.ContainsFunc(files, func(id int) bool { return fmt.Sprint(id) == order[1] })
		if hasRow := slices.Contains(strings.Fields(rows), order[1]); !hasRow || !hasFile {
			t.Errorf("order %s: found its row: %t, and its file: %t", order[1], hasRow, hasFile)
		}
	}
	if len(acknowledged) == 0 {
		t.Error("found no acknowledged order")
	}
}

// secrets returns the passwords and the keys of a node, and the mark of other private keys.
func (r *reader) secrets(s *site) []string {
	out, err := run(s.edge, `sed -n s/^DATABASE_PASSWORD=//p /etc/default/shop; cat /etc/pharos/gossip.keys /var/lib/pharos*/node.key
		grep ^AGE /etc/pharos/recovery.key
		awk '/^(monitor|admin|backup|replication) / {print $3}' /etc/pharos/shopdb.credentials; cut -d: -f5 ~postgres/.pgpass`)
	r.must(err)
	return append(strings.Fields(out), privateKey)
}

// filesWith returns the files of a host that have one of some texts.
func (r *reader) filesWith(s *site, texts ...string) []string {
	// A file of a running server may vanish meanwhile.
	out, _ := run(s.edge, "grep -rlsF -D skip '"+strings.Join(texts, "\n")+"' /etc /root /srv /var/lib /var/log")
	if out == "" {
		r.t.Fatalf("%s: found no secret, expected at least the host keys of SSH", s.name)
	}
	return strings.Fields(out)
}
