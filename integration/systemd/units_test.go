package systemd

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// install does the same as the package, and sets up both nodes as docs/sandbox.md says.
const install = `cd /mnt
install pharos /usr/bin/
install -m 644 pharos.service /usr/lib/systemd/system/
install -m 644 pharos.service /usr/lib/systemd/system/pharos-replicate.service
install -D -m 644 -t /usr/lib/systemd/system/pharos-replicate.service.d 10-second-node.conf
install -D -m 644 -t /etc/systemd/system/pharos-replicate.service.d files.conf directories.conf
install -D -m 644 -t /etc/pharos example.com.zone
sh postinstall configure

cd /etc/pharos
pharos cluster gossip-key new | install -m 640 -g pharos /dev/stdin gossip.keys
echo $KEY | install -m 640 -g pharos /dev/stdin recovery.key
cat >pharos.yaml <<END
sites: {a: {metro: a}}
nodes:
  guest: {site: a, address: 10.0.2.15, public_key: "$(pharos cluster key new)"}
  guest-replicate: {site: a, address: 10.0.2.15, port: 7947, roles: [replicate],
    public_key: "$(pharos cluster key new --data-dir /var/lib/pharos-replicate)"}
cluster: {keys_file: gossip.keys}
dns: {zones: [{name: example.com., file: example.com.zone}]}
encryption: {key_file: recovery.key}
stores: {vault: {node: guest-replicate, dir: /srv/vault}}
datasets: {uploads: {from: {node: guest-replicate, path: /home/uploads}, to: vault, incremental: daily, pre: [/usr/local/bin/dump]}}
END
install -d -o pharos /srv/vault
install -d -m 700 /home/uploads # only with files.conf can the node read it
echo order >/home/uploads/1
# The hook needs 64 MiB that belong to no process, so the kernel kills the node. A large folder does the same,
# but takes minutes under emulation.
install /dev/stdin /usr/local/bin/dump <<END
#!/bin/sh
exec >/dev/shm/dump; rm /dev/shm/dump; exec head -c 64M /dev/zero
END
systemctl enable --now pharos`

// limitMemory does the same as systemctl edit, and starts the second node with that limit.
// On a busy machine, the emulated node is too slow for its watchdog.
func limitMemory(g *Guest, limit string) {
	g.Run(`printf '%s\n' '[Service]' WatchdogSec=0 MemoryMax=` + limit + ` >/etc/systemd/system/pharos-replicate.service.d/override.conf
		systemctl daemon-reload; systemctl restart pharos-replicate`)
}

// awaitOutput repeats a script until its output matches. It pauses, because the second node only gets idle processors.
func awaitOutput(t *testing.T, g *Guest, script, pattern string) {
	t.Helper()
	var out string
	err := testkit.Poll{For: 6 * time.Minute, Every: 10 * time.Second}.Until(func() (err error) {
		out, err = g.Try(script)
		if err == nil && !regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(out), " ")) {
			err = fmt.Errorf("%s: found %q, expected %s", script, out, pattern)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s\n%s", script, out)
}

// keepAsking sends a query every 500 ms. The function that it returns stops that, and fails the test for each lost query.
func keepAsking(t *testing.T, g *Guest) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		client := dns.Client{Timeout: 5 * time.Second} // as long as a resolver waits
		answered, worst := 0, time.Duration(0)
		for tick := time.Tick(500 * time.Millisecond); ctx.Err() == nil; <-tick {
			r, took, err := client.Exchange(new(dns.Msg).SetQuestion("www.example.com.", dns.TypeA), g.DNS.String())
			if err != nil || len(r.Answer) != 1 {
				t.Errorf("after %d answers: found %v (%v), expected an address", answered, r, err)
				continue
			}
			answered, worst = answered+1, max(worst, took)
		}
		t.Logf("%d answers, the slowest after %s", answered, worst)
	}()
	return func() { cancel(); <-done }
}

func TestKilledBackupsLeaveDNSAlone(t *testing.T) {
	tier.Soak(t, 4*time.Minute, tier.Needs(Peer))
	files := []string{testkit.Program(t)}
	for _, name := range []string{
		"pharos.service", "package/postinstall", "package/example.com.zone",
		"drop-ins/pharos-replicate/10-second-node.conf", "drop-ins/pharos/files.conf", "drop-ins/pharos/directories.conf",
	} {
		files = append(files, testkit.Path(t, "deploy/"+name))
	}
	g := Boot(t, files...)
	g.Run("KEY=" + testkit.NewRecoveryKey() + "\n" + install)
	const process = "systemctl show -p MainPID -p NRestarts pharos"
	before := g.Run(process)
	defer keepAsking(t, g)()

	limitMemory(g, "48M")
	awaitOutput(t, g, "dmesg | grep -c 'Memory cgroup out of memory: Killed process .*(pharos).* oom_score_adj:500'", `^([3-9]|\d\d+)$`)
	// The first node shows the alarm. 37.7 MB are three quarters of MemoryMax.
	awaitOutput(t, g, "pharos alarm list", `uploads.* node guest-replicate was killed in each of the last \d+ runs.* limit of 37.7 MB: raise MemoryMax`)

	// The operator follows the advice.
	limitMemory(g, "50%")
	awaitOutput(t, g, "pharos replication run uploads --data-dir /var/lib/pharos-replicate", "")
	awaitOutput(t, g, "pharos alarm list", "^No alarms")
	g.Run("systemctl reload pharos-replicate")
	if after := g.Run(process); after != before {
		t.Errorf("the first node: found %q, expected %q", after, before)
	}
}
