package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/situations"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/internal/summary"
)

var update = flag.Bool("update", false, "rewrite the golden screens, or the recorded situations")

// TestScreens compares the first screen of the status in each recorded situation with its golden file.
func TestScreens(t *testing.T) {
	all := situations.All(t)
	if len(all) < 20 {
		t.Errorf("found %d situations, expected at least 20", len(all))
	}
	for _, s := range all {
		var out strings.Builder
		(&page{w: &out, width: defaultWidth}).status(s.Status, false)
		screen, _, _ := strings.Cut(out.String(), "\nNODES\n")
		situations.Golden(t, "testdata/screens/"+s.Name+".txt", screen, problemsOn(screen), *update)
	}
}

// problemsOn returns the paragraphs before the first table of the status.
func problemsOn(screen string) []string {
	top, _, _ := strings.Cut(screen, "\n\nSITES\n")
	return strings.Split(top, "\n\n")
}

// stories have one command of the shell in each line. A line "@NAME NODE PATTERN" waits until the verbose
// status of the node matches, and is the situation with that name. With "!" instead of "@", it is short-lived.
var stories = map[string]string{
	"balancers": `
@healthy edge-a ^✓
pharos demo fail city-a
@balancer-down edge-b no.redundancy
pharos demo fail city-b
@both-balancers-down edge-b shop.is.down
pharos demo repair city-a city-b
pharos demo fail remote
@standby-down edge-a standby.of
pharos demo repair remote
pharos drain site/city-b --reason "power maintenance"
@site-drained edge-a runs.alone
pharos undrain site/city-b
pharos demo kill remote
@remote-lost edge-a remote.is.unreachable`,

	"sites": `
pharos demo kill city-a
@primary-site-lost edge-b city-a.is.unreachable
kill -QUIT $(head -1 $PHAROS_DATA_DIR/databases/city-b/data/postmaster.pid)
@last-primary-down edge-b is.not.replaced`,

	"metro": `
pharos demo kill city-a city-b
@both-sites-lost edge-r pharos.failover.to-remote
mkfifo keyboard
pharos failover to-remote --reason "INC-9: flood" --node edge-r <>keyboard >/dev/null 2>&1 &
@failover-waits edge-r confirmation`,

	"failover": `
pharos demo kill city-a city-b
(echo yes | pharos failover to-remote --reason "INC-9: flood" --node edge-r) >/dev/null 2>&1 &
!failover-runs edge-r step.3.of.8
@after-failover edge-r declared.lost
pharos demo revive city-a city-b >/dev/null 2>&1 &
@city-returns edge-r site.readmit`,

	"away": `
pharos override set --service shop 192.0.2.99 --unlisted --reason "CHG-203: maintenance page"
@override-unlisted edge-a overridden,.not.checked
pharos override clear --service shop
pharos switchover to-remote --reason "CHG-204: power maintenance"
pharos demo isolate remote
@serving-site-cut-off edge-a unreachable.from.here`,

	"links": `
pharos demo isolate remote
@cut-off-from-the-city edge-r Quorum.lost
pharos demo reconnect remote
pharos demo cut dwdm
@link-cut edge-a runs.alone`,

	"servers": `
mv $PHAROS_DATA_DIR/stores/vault $PHAROS_DATA_DIR/unmounted
@backup-fails edge-a shopdb.to.vault
mv $PHAROS_DATA_DIR/unmounted $PHAROS_DATA_DIR/stores/vault
kill -QUIT $(head -1 $PHAROS_DATA_DIR/databases/city-a/data/postmaster.pid)
@primary-crashed edge-a runs.alone`,

	"nodes": `
sed -i 's/rto: 5m/rto: 6m/' $PHAROS_DATA_DIR/pharos.yaml && pharos reload
@files-differ edge-a different.configurations
pharos reload --node edge-b && pharos reload --node edge-r
kill -STOP $(cat $PHAROS_DATA_DIR/edge-b/lock)
@node-frozen edge-a city-b.does.not.respond
kill -CONT $(cat $PHAROS_DATA_DIR/edge-b/lock)
pharos demo revive city-b
pharos demo kill city-b
@replica-site-lost edge-a city-b.is.unreachable`,

	"runs": `
pharos switchover to-remote --reason "CHG-204: power maintenance"
pharos failback to-remote --reason "CHG-204: done" >/dev/null 2>&1 &
!failback-runs edge-a Failback.of.shop.to.city-a:.step.[3-6]`,

	"restore": `
(echo yes | pharos restore shopdb --reason "INC-12: wrong prices") >/dev/null 2>&1 &
!restore-runs edge-a Restore.of.shopdb.at.city-a:.step.[34]`,
}

// settleTime lets the alarms appear that follow the first sign of a situation.
const settleTime = 8 * time.Second

// TestSituations causes the most likely situations in the demo, and checks the first screen of each. With
// -update, it records them for the golden screens.
func TestSituations(t *testing.T) {
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, 2*time.Minute)
			t.Parallel()
			v := newVisitor(t)
			v.start("pharos")
			v.run("export PHAROS_DATA_DIR=" + v.dir())
			v.run("pharos demo orders") // waits until the demo is ready
			for line := range strings.Lines(strings.TrimSpace(story)) {
				if fields := strings.Fields(line); line[0] == '@' || line[0] == '!' {
					v.record(fields[0][1:], fields[1], regexp.MustCompile(fields[2]), line[0] == '@')
				} else {
					v.run(strings.TrimSpace(line))
				}
			}
		})
	}
}

// record checks the screen of a node in a situation, and with -update writes the recording.
func (v *visitor) record(name, node string, sign *regexp.Regexp, settles bool) {
	testkit.Within(v.t, testTimeout, func() error {
		if out, err := v.command("pharos status --verbose --node " + node).CombinedOutput(); err != nil || !sign.Match(out) {
			return fmt.Errorf("%s: %v, expected %s in\n%s", name, err, sign, out)
		}
		return nil
	})
	if settles {
		time.Sleep(settleTime)
	}
	for _, problem := range problemsOn(v.run("pharos status --node " + node)) {
		for _, fault := range situations.Faults(problem) {
			v.t.Errorf("%s: %s:\n%s", name, fault, problem)
		}
	}
	reports, err := readReports(filepath.Join(v.dir(), node))
	if err != nil || len(reports) == 0 {
		v.t.Fatalf("%s: found %d reports, %v", name, len(reports), err)
	}
	if !*update {
		return
	}
	client, ctx := api.NewSocketClient(api.SocketPath(filepath.Join(v.dir(), node))), context.Background()
	defer client.Close()
	s := situations.Situation{Reports: reports}
	var errs [4]error
	s.Status, errs[0] = client.Status(ctx)
	s.Plans, errs[1] = client.Plans(ctx)
	s.Datasets, errs[2] = client.Replication(ctx)
	s.Status.Summary = summary.Summary{} // situations.All makes it anew
	text, err := json.Marshal(s)
	if outside, err := os.Readlink(filepath.Join(v.dir(), "databases")); err == nil {
		text = bytes.ReplaceAll(text, []byte(outside), []byte("/home/ann/databases"))
	}
	text = append(bytes.ReplaceAll(text, []byte(v.home), []byte("/home/ann")), '\n')
	errs[3] = os.WriteFile(testkit.Path(v.t, "integration/situations/testdata/"+name+".json"), text, 0o644)
	if err = errors.Join(append(errs[:], err)...); err != nil {
		v.t.Fatal(err)
	}
}

// reportsSocket is the abstract socket at which a node of these tests offers the reports behind its summary.
func reportsSocket(dataDir string) string { return "@reports:" + dataDir }

// serveReports answers each connection with the reports of all nodes. The API has only their summary.
func serveReports(n *node.Node, dataDir string) {
	l, err := net.Listen("unix", reportsSocket(dataDir))
	if err != nil {
		return // the name is too long or in use, and only readReports needs it
	}
	go func() { // it ends with the process
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			if s, err := n.Status(context.Background()); err == nil {
				_ = json.NewEncoder(conn).Encode(s.Reports) // the reader reports a missing answer
			}
			conn.Close()
		}
	}()
}

func readReports(dataDir string) (reports []summary.NodeReport, err error) {
	conn, err := net.Dial("unix", reportsSocket(dataDir))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	err = json.NewDecoder(conn).Decode(&reports)
	return reports, err
}
