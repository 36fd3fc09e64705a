package databases

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// confirmAfter is the time that operators take to confirm a failover in the tests. An earlier owner of the sessions at
// the lost sites has lost them by then.
const confirmAfter = 15 * time.Second

// late is an input that begins after some time.
type late struct {
	io.Reader
	from time.Time
}

func (l late) Read(p []byte) (int, error) {
	time.Sleep(time.Until(l.from))
	return l.Reader.Read(p)
}

// killServer kills a database server, also if the rebuild program has started it.
func (s *servers) killServer(site string) {
	s.t.Helper()
	if err := s.processes[site].Kill(); err != nil {
		s.t.Fatal(err)
	}
	file := filepath.Join(s.dir, site+".pid")
	if text, err := os.ReadFile(file); err == nil {
		var pid int
		if _, err := fmt.Sscan(string(text), &pid); err == nil {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		_ = os.Remove(file)
	}
}

// loseSites kills both production sites while clients write, and moves the service to the remote site. It returns the
// clients' rows, and checks the stated loss.
func (e engineOfPlan) loseSites(c *cluster, round int) *load {
	e.t.Helper()
	c.ready("remote", "switchover")
	l := startLoad(e.t, fmt.Sprintf("lost-%d", round), 20, e.followDNS())
	l.more(e.t)
	e.network.unplug("remote", "replicas") // the rows since then will be lost
	l.more(e.t)
	for _, site := range sites[:2] {
		for network := range networks {
			e.network.unplug(site, network)
		}
	}
	if err := os.Rename(c.photos("city-a"), c.photos("lost")); err != nil {
		e.t.Fatal(err)
	}
	e.network.plug("remote", "replicas")
	for _, site := range sites[:2] {
		e.killServer(site)
		c.nodes[site].Kill()
	}
	l.stop()
	accept := []string{"--break-glass", "data-loss"} // on a busy machine, replication has stopped long before
	c.ready("remote", "failover", accept...)
	out, err := c.nodes["remote"].RunWith(late{strings.NewReader("yes\nyes\n"), time.Now().Add(confirmAfter)}, append([]string{"failover", "to-remote", "--reason", "INC-9: fire"}, accept...)...)
	if err != nil { // unreachable nodes and missing copies are alarms
		e.t.Fatalf("%v, expected exit code 0\n%s", err, out)
	}
	for _, want := range []string{"Data loss: orders: all changes since ", "orders at city-a accepts no writes (primary, unreachable since ", "shop: now at remote."} {
		if !strings.Contains(out, want) {
			e.t.Errorf("found no %q in\n%s", want, out)
		}
	}
	r, err := c.lastRun("remote")
	if err != nil || len(r.Confirmed) == 0 {
		e.t.Fatalf("%+v, %v", r, err)
	}
	stated := r.Confirmed[0].Losses[0].AtMost
	rows, lost := l.lost(e.rows("remote"))
	if printed := fmt.Sprintf("that is at most %s (", stated); len(rows) == 0 || lost > stated || !strings.Contains(out, printed) {
		e.t.Errorf("%d rows of the last %v are missing, expected some, and %q in\n%s", len(rows), lost, printed, out)
	}
	executed := r.Moved.Sub(r.Confirmed[len(r.Confirmed)-1].At)
	limit(e.t, "from the confirmation until DNS answers with remote", executed, 10*time.Second)
	e.t.Logf("failover %d: %d rows of %v lost, %v stated; %v after the confirmation", round, len(rows), lost.Round(time.Millisecond), stated, executed.Round(100*time.Millisecond))
	return l
}

// returnSites starts the lost sites again. Their servers accept no writes, become replicas, and a copy has the lost rows.
func (e engineOfPlan) returnSites(c *cluster, l *load) {
	e.t.Helper()
	for _, site := range sites[:2] {
		e.start(site)
	}
	if err := os.Rename(c.photos("lost"), c.photos("city-a")); err != nil {
		e.t.Fatal(err)
	}
	writes := startChecker(e.t, e, fmt.Sprintf("returned-%d", time.Now().Unix()))
	reachable := map[string]time.Time{}
	for _, site := range sites[:2] {
		for network := range networks {
			e.network.plug(site, network)
		}
		reachable[site] = time.Now()
		c.nodes[site].Launch()
	}
	testkit.Eventually(e.t, func() error {
		out, err := c.pharos("remote", "", "plan", "status")
		if err == nil && !strings.Contains(out, "partially done") { // some nodes were unreachable
			err = errors.New(out)
		}
		return err
	})
	writes.stop()
	testkit.Eventually(e.t, func() error {
		_, err := c.pharos("remote", "", "site", "readmit", "city-a", "city-b", "--reason", "INC-9: power restored")
		return err
	})
	for _, site := range sites[:2] {
		accepted := max(0, writes.until(site).Sub(reachable[site]))
		e.t.Logf("%s accepted writes for %v after its return", site, accepted.Round(time.Millisecond))
		if accepted > 2*time.Second { // a second writer, which no stall excuses
			e.t.Errorf("%s accepted writes for %v after its return, expected at most 2s", site, accepted)
		}
	}
	there := e.rows("remote")
	rows, _ := l.lost(there)
	returned, _ := writes.lost(there)
	rows = append(rows, returned...)
	if report := c.must("remote", "", "plan", "report"); len(rows) > 0 && !strings.Contains(report, "Real data loss: orders at city-a has transactions that remote lacks") {
		e.t.Errorf("%d rows were lost, but the report is\n%s", len(rows), report)
	} else {
		e.t.Log(report)
	}
	copies, err := filepath.Glob(filepath.Join(e.dir, "city-a.lost-*"))
	if err != nil || len(copies) > 1 || len(copies) == 0 && len(rows) > 0 {
		e.t.Fatalf("found the copies %q, %v, expected one with %d rows", copies, err, len(rows))
	}
	e.t.Logf("%d copies of city-a with %d rows that remote lacks", len(copies), len(rows))
	for _, dir := range copies {
		text := strings.ReplaceAll(e.readCopy(dir), "'", `"`)
		for _, row := range rows {
			if !strings.Contains(text, `"`+row+`"`) {
				e.t.Errorf("the copy of city-a lacks %s", row)
			}
		}
	}
	for _, site := range sites {
		copies, _ := filepath.Glob(filepath.Join(e.dir, site+".lost-*"))
		for _, dir := range copies {
			_ = os.RemoveAll(dir)
		}
	}
}

// testPromoted promotes a replica by hand while the primary works. The command in the alarm keeps its data.
// The long form repeats this in the other direction.
func testPromoted(t *testing.T, c *cluster, e engineOfPlan) {
	promoteByHand(t, c, e, "remote", "failover", "to-remote")
	if tier.Long() {
		promoteByHand(t, c, e, "city-a", "failback", "to-remote", "--unplanned")
	}
}

// promoteByHand promotes the replica at a site, and runs the command that the alarm must suggest.
func promoteByHand(t *testing.T, c *cluster, e engineOfPlan, site string, kind ...string) {
	c.ready(site, strings.Replace(kind[0], "failover", "switchover", 1))
	e.sql(site, e.statements.promote)
	text := site + " was promoted outside a plan. To keep its data, and replace that of "
	testkit.Eventually(t, func() error {
		out, err := c.pharos(site, "", "status", "--verbose")
		if !strings.Contains(out, text) || !strings.Contains(out, "pharos "+strings.Join(kind, " ")) {
			err = fmt.Errorf("found no %q with the command %q, %v, in\n%s", text, kind, err, out)
		}
		return err
	})
	if out, err := c.pharos(site, "yes\n", append(kind, "--reason", "promoted by hand")...); !strings.Contains(out, "shop: now at "+site) {
		t.Fatalf("%v, expected that shop is at %s", err, site)
	}
	writes := startLoad(t, "promoted-"+site, 1, e.at(site))
	writes.more(t)
	writes.stop()
}
