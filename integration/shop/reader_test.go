package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
)

// reader follows a page of the documents, on one host in each site.
type reader struct {
	*faults
	hosts     map[string]*lab.Machine // by their names on the page
	variables string                  // that each terminal has
}

// instruction is a comment of a page, with the block below it. See testkit.Instruction.
type instruction struct {
	action          string
	hosts           []string
	language, block string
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
    polkitd) ;; # the systemctl of the lab asks no rules
    bind9-dnsutils) command -v dig ;;
    bird2) command -v bird ;;
    python3-*) test -d "/usr/lib/python3/dist-packages/$(tr - _ <<<"${package#python3-}")" ;;
    *) command -v "$package" ;;
  esac
done
`

// newReader returns a reader with three empty hosts, and a workstation whose key logs in to them.
func newReader(t *testing.T, topology lab.Topology) *reader {
	t.Helper()
	topology.Bare = true
	d := &deployment{t: t, engine: postgresql.installed(t), lab: lab.New(t, topology), app: &ownShop}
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
	r := &reader{faults: newFaults(d), hosts: map[string]*lab.Machine{"workstation": d.internet}}
	for _, s := range d.sites {
		r.hosts[s.name] = s.edge
	}
	return r
}

// read passes each instruction of a page to follow. Each block of the page must have an instruction.
func (r *reader) read(t *testing.T, page string, follow func(instruction) error) {
	t.Helper()
	fences := 0
	for _, m := range testkit.Instruction.FindAllStringSubmatch(page, -1) {
		began := time.Now()
		r.must(follow(instruction{action: m[1], hosts: strings.Fields(m[2]), language: m[3], block: m[4]}))
		t.Logf("%s %s: %s", m[1], m[2], time.Since(began).Round(100*time.Millisecond))
		fences += strings.Count(m[0], "```")
	}
	if fences == 0 || fences != strings.Count(page, "```") {
		t.Errorf("found %d blocks with a comment that says where they run, expected all %d", fences/2, strings.Count(page, "```")/2)
	}
}

// follow carries out an instruction that all pages can have.
func (r *reader) follow(i instruction) error {
	switch i.action {
	case "variables":
		r.variables = i.block
		return nil
	case "on":
		return r.forHosts(i.hosts, func(m *lab.Machine) error { return r.paste(m, i.language, i.block) })
	case "repeat on":
		return r.forHosts(i.hosts, func(m *lab.Machine) error {
			return testkit.Poll{Every: time.Second}.Until(func() error { return r.paste(m, i.language, i.block) })
		})
	}
	return fmt.Errorf("found the unknown instruction %q", i.action)
}

// forHosts calls a function for some hosts at the same time.
func (r *reader) forHosts(names []string, do func(*lab.Machine) error) error {
	var all errgroup.Group
	for _, name := range names {
		all.Go(func() error {
			m, found := r.hosts[name]
			if !found {
				return fmt.Errorf("found %q, expected the name of a host", name)
			}
			return do(m)
		})
	}
	return all.Wait()
}

// pasteOn runs a script in the terminals of some hosts.
func (r *reader) pasteOn(names []string, script string) error {
	return r.forHosts(names, func(m *lab.Machine) error { return r.paste(m, "sh", script) })
}

// paste runs a block in the terminal of a host. In a console block, "$ " starts a command, and its output follows.
// The reader answers each question with yes.
func (r *reader) paste(m *lab.Machine, language, block string) error {
	terminal := "cd\n" + r.variables
	if language == "sh" {
		_, err := run(m, terminal+block)
		return err
	}
	for _, part := range strings.Split("\n"+block, "\n$ ")[1:] {
		command, expected, _ := strings.Cut(part, "\n")
		out, err := run(m, terminal+"exec 2>&1 <<<yes; "+command)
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
