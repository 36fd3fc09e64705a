package packages

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	installed = "Installed. Next: edit /etc/pharos/pharos.yaml, then: sudo systemctl enable --now pharos"
	upgraded  = "Upgraded. A running node keeps its former version. Next, on one node at a time: sudo systemctl restart pharos"
)

// pretendSystemd replaces systemctl by a script that records its calls. The real one still enables and disables units.
const pretendSystemd = `mkdir -p /run/systemd/system
mv /usr/bin/systemctl /usr/bin/systemctl.real
cat >/usr/bin/systemctl <<'END'
#!/bin/sh
echo "$*" >>/run/calls
case "$*" in
*enable* | *disable*) exec systemctl.real --root=/ "$@" ;;
"stop pharos.service "*) [ ! -e /run/node.pid ] || { kill "$(cat /run/node.pid)"; rm /run/node.pid; } ;;
esac
END
chmod 755 /usr/bin/systemctl`

// calls prints the calls of systemctl since its last use.
const calls = "cat /run/calls; rm /run/calls"

// format has the commands of a package manager. /next has the next release.
type format struct{ name, install, upgrade, remove, purge, zsh string }

var formats = []format{{
	name:    "deb",
	install: "apt-get install -y /dist/pharos_*_$(dpkg --print-architecture).deb",
	upgrade: "apt-get install -y -o Dpkg::Options::=--force-confold /next/pharos_99.0.0_$(dpkg --print-architecture).deb",
	remove:  "apt-get remove -y pharos",
	purge:   "apt-get purge -y pharos",
	zsh:     "vendor-completions",
}, {
	// The database of rpm lacks the packages of Debian.
	name:    "rpm",
	install: "rpm -i --nodeps /dist/pharos-*.$(uname -m).rpm",
	upgrade: "rpm -U --nodeps /next/pharos-99.0.0-1.$(uname -m).rpm",
	remove:  "rpm -e pharos",
	zsh:     "site-functions",
}}

func TestLifecycle(t *testing.T) {
	tier.Packages(t)
	next := checkout(t)
	shell(t, next, gitUser+`echo '# new' | tee -a deploy/package/{pharos.yaml,default}; git commit -qam next; git tag v99.0.0; make packages`)
	for _, f := range formats {
		t.Run(f.name, func(t *testing.T) {
			r := newRoot(t)
			shell(t, r.dir, `cp -r "$1" next`, filepath.Join(next, "dist"))
			r.run(pretendSystemd)
			r.expectLine(f.install, installed)
			r.expect(calls+"; find /etc/systemd -name 'pharos*'", "daemon-reload")
			checkContent(r, f)
			node := startNode(r)
			checkUpgrade(r, f, node)
			checkRemoval(r, f, node)
		})
	}
}

// Images are built without a running systemd, or without any.
func TestWithoutSystemd(t *testing.T) {
	tier.Packages(t)
	r := newRoot(t)
	r.run("rm /usr/bin/systemctl")
	r.expectLine(formats[0].install, installed)
	r.run(formats[0].purge + "; test ! -e /var/lib/pharos; test ! -e /var/lib/pharos-replicate; test ! -e /etc/pharos")
}

func TestPurgeKeepsAMountedStore(t *testing.T) {
	tier.Packages(t)
	r := newRoot(t)
	r.expectLine(formats[0].install, installed)
	r.run(`mkdir /srv/store /var/lib/pharos/store; touch /srv/store/backup; mount --bind /srv/store /var/lib/pharos/store
		` + formats[0].purge + `; umount /var/lib/pharos/store; test -e /srv/store/backup`)
}

func checkContent(r *root, f format) {
	r.expect("getent passwd pharos | cut -d: -f6,7; id -Gn pharos; test $(id -u pharos) -lt 1000", "/var/lib/pharos:/usr/sbin/nologin\npharos")
	r.expect("stat -c '%a %U:%G %n' /usr/bin/pharos /etc/pharos /etc/pharos/* /etc/default/pharos /var/lib/pharos*", `755 root:root /usr/bin/pharos
755 root:root /etc/pharos
644 root:root /etc/pharos/example.com.zone
644 root:root /etc/pharos/pharos.yaml
644 root:root /etc/default/pharos
750 pharos:pharos /var/lib/pharos
750 pharos:pharos /var/lib/pharos-replicate`)
	r.expect("find /usr/share/pharos ! -user root -o ! -perm 644 ! -perm 755", "")
	r.expect("systemd-analyze verify /usr/lib/systemd/system/pharos{,-replicate}.service", "")
	r.expect("cd /usr/lib/systemd/system; cmp pharos{,-replicate}.service; grep -h ^MemoryMax pharos-replicate.service.d/*", "MemoryMax=50%")
	r.run(`cd /usr/share
		ls bash-completion/completions/pharos fish/vendor_completions.d/pharos.fish zsh/` + f.zsh + `/_pharos doc/pharos/{CHANGELOG.md,examples/failover}
		man -w pharos pharos-status
		cd pharos
		grep -q hashicorp/memberlist THIRD-PARTY-LICENSES
		ls LICENSE docs/images/{sites.svg,dashboard.png} deploy/prometheus/alerts.yml deploy/grafana/pharos.json
		test -x deploy/databases/rebuild-mariadb -a -x deploy/databases/rebuild-postgresql -a -x deploy/databases/rebuild-only`)
	// Every file that the documents name for operators.
	r.run(`cd /usr/share/pharos
		eval ls -d $(grep -rhoE 'deploy/[A-Za-z0-9/._-]*([a-z0-9]|[{][a-z,]*[}])' docs examples | grep -vE '^deploy/(package|tools|image)|_test' | sort -u)`)
	r.expect("sudo -u pharos pharos check 2>&1 | grep -v ^sudo:", "/etc/pharos/pharos.yaml is valid: 1 site, 0 services, 1 zone, 0 health checks.")
	r.expect(`cp -r /etc/pharos /tmp; cd /tmp/pharos; sed -i -E 's/^#(services|  [^ ]|    +[a-z]+:|      -)/\1/' pharos.yaml; sed -i /^www/d example.com.zone
		pharos check pharos.yaml | grep -o '1 service'`, "1 service")
	r.expect(`perl -e 'do "/etc/needrestart/conf.d/pharos.conf"; for $unit ("pharos", "pharos-replicate") {
		print map { $nrconf{override_rc}{$_} } grep { "$unit.service" =~ $_ } keys %{$nrconf{override_rc}} }'`, "00")
}

// startNode runs the command of the unit with its user and capabilities, beside the ports of systemd-resolved.
func startNode(r *root) *host.Process {
	tcp, err := r.net.Listen("tcp", "127.0.0.53:53")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = tcp.Close() })
	udp, err := r.net.ListenPacket("udp", "127.0.0.53:53")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = udp.Close() })

	r.run("systemctl enable pharos pharos-replicate; rm /run/calls")
	node := testkit.Start(r.t, r.net, exec.Command("unshare", r.command(`echo $$ >/run/node.pid
		exec setpriv --reuid pharos --regid pharos --init-groups --inh-caps +net_bind_service --ambient-caps +net_bind_service \
			$(sed -n 's/^ExecStart=//p' /usr/lib/systemd/system/pharos.service)`)...), testkit.NewLog(r.t, "node"))
	testkit.Eventually(r.t, testkit.WhileRunning(node, func() error {
		if out, err := r.try("pharos status >/dev/null; dig @127.0.0.1 www.example.com +short"); out != "192.0.2.10" {
			return fmt.Errorf("found %q (%v), expected 192.0.2.10", out, err)
		}
		return nil
	}))
	return node
}

func checkUpgrade(r *root, f format, node *host.Process) {
	const running = "pharos version --running | grep ^node"
	before := r.run(running)
	r.run("echo '# mine' >>/etc/pharos/pharos.yaml")
	r.expectLine(f.upgrade, upgraded)
	r.expect(calls, "daemon-reload")
	r.expect("tail -qn 1 /etc/pharos/pharos.yaml /etc/default/pharos", "# mine\n# new")
	r.expect("pharos version | cut -d ' ' -f 2 | tr -d ,", "99.0.0")
	r.expect(running, before)
	r.expect("dig @127.0.0.1 www.example.com +short; systemctl is-enabled pharos; rm /run/calls", "192.0.2.10\nenabled")
	r.run("pharos reload")
	if !node.Running() {
		r.t.Fatalf("the upgrade ended the node: %v", node.How())
	}
}

func checkRemoval(r *root, f format, node *host.Process) {
	const key = "stat -c '%a %U' /var/lib/pharos/node.key; cat /var/lib/pharos/node.key"
	before := r.run("[ -e /var/lib/pharos/node.key ] || pharos cluster key new >/dev/null; " + key)
	r.run("touch /etc/pharos/recovery.key; " + f.remove)
	r.expect(calls, "stop pharos.service pharos-replicate.service\n--no-reload disable pharos.service pharos-replicate.service\ndaemon-reload")
	testkit.Eventually(r.t, testkit.Gone(node.PID))
	r.expect("find /usr /etc/systemd -name '*pharos*'", "")
	r.expect(key, before)
	r.expect("grep -lx '# mine' /etc/pharos/* | wc -l", "1")

	r.expectLine(f.upgrade, installed) // the version that was removed
	r.expect(key, before)
	if f.purge != "" {
		r.run(f.purge + "; test ! -e /var/lib/pharos; test ! -e /var/lib/pharos-replicate")
		// The key of the backups may be the only copy.
		r.expect("ls /etc/pharos", "recovery.key")
	}
}
