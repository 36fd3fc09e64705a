package databases

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// fault stops a run before its promotion.
type fault struct {
	name   string
	step   string // that can't be completed
	reason string // part of the text that explains this
	asks   string // the site of the member that the run asks about instead; "" for none
	// visible is a part of the dry run's output while the fault lasts. It is "" if the fault is not visible beforehand.
	visible       string
	cause, repair func() // nil if only the hook is the fault
	hook          string // shell commands of the step's hook; the cause then comes before the run
	long          bool   // only in the long form of the test
	expires       bool   // the long form also waits for rollback_after
}

// waitingHook lets a test cause a fault after the checks, before writes are blocked.
const waitingHook = `touch reached; while [ ! -e go ]; do sleep 0.02; done`

// faults returns those of both engines.
func (e engineOfPlan) faults(c *cluster) []fault {
	sql := func(site, text string) func() { return func() { e.sql(site, text) } }
	s := e.statements
	return []fault{
		{
			name: "replication stopped", step: "sync", reason: "orders at remote is at", visible: "obstacle: orders at remote: ",
			cause: sql("remote", s.stopReplay), repair: sql("remote", s.startReplay), expires: true,
		},
		{
			name: "link of the replica cut", step: "sync", reason: "orders at remote is unreachable", visible: "obstacle: orders at city-a is unreachable", // the node there still reaches its own member
			cause: func() { e.network.unplug("remote", "replicas") }, repair: func() { e.network.plug("remote", "replicas") }, long: true,
		},
		{
			name: "privilege missing", step: "fence", reason: e.denied, visible: "privilege missing: run GRANT",
			cause: sql("city-a", e.revoke), repair: sql("city-a", e.grant), long: true,
		},
		{
			name: "start fails", step: "start", reason: "exit status 7", visible: "10.2.0.3:8080 does not accept connections", hook: "exit 7",
			cause: func() { _ = c.applications["remote"].Close() }, repair: func() { c.serveApplication("remote", http.StatusOK) }, long: true,
		},
		{
			name: "start hangs", step: "start", reason: "10.2.0.3:8080 does not accept connections", hook: "exec sleep 600",
			cause: func() { _ = c.applications["remote"].Close() }, repair: func() { c.serveApplication("remote", http.StatusOK) }, long: true,
		},
		{name: "hook fails", step: "fence", reason: "exit status 7", hook: "exit 7", long: true},
		{name: "hook hangs", step: "fence", reason: "applications at the source are running", hook: "touch reached; exec sleep 600", expires: true},
		{
			name: "synchronous replica down", step: "fence", asks: "city-b", visible: "1. orders at city-b accepts no writes",
			cause: func() {
				e.sql("city-a", e.asynchronous)
				_ = e.processes["city-b"].Kill()
			},
			repair: func() { e.start("city-b") }, long: true,
		},
		{
			name: "disk of the node full", step: "fence", reason: "",
			cause: func() { resizeDisk(e.t, filepath.Join(c.dir, owner), 0) }, repair: func() { resizeDisk(e.t, filepath.Join(c.dir, owner), diskSize) }, long: true,
		},
		{
			name: "disk of the replica full", step: "sync", reason: "orders at remote", visible: "obstacle: orders at remote",
			cause: func() {
				resizeDisk(e.t, e.disk("remote"), 0)
				e.sql("city-a", e.fill)
			},
			repair: func() {
				resizeDisk(e.t, e.disk("remote"), diskSize)
				e.killServer("remote")
				e.start("remote")
			}, long: true,
		},
	}
}

// testFaults causes faults in the steps of a switchover, and measures the time from the end of the run until the source
// accepts writes again.
func testFaults(t *testing.T, c *cluster, e engineOfPlan) {
	var worst time.Duration
	for _, f := range e.faults(c) {
		if f.long && !tier.Long() {
			continue
		}
		t.Run(f.name, func(t *testing.T) {
			for _, end := range []string{"abort", "rollback_after"} {
				if end == "abort" || f.expires && tier.Long() {
					took := e.testFault(c, f, end)
					t.Logf("city-a accepts writes %v after %s", took.Round(time.Millisecond), end)
					worst = max(worst, took)
				}
			}
		})
	}
	limit(t, "time until the source accepted writes", worst, 2*time.Second)
}

// testMistakes checks that the dry run lists mistakes in the configuration.
func testMistakes(t *testing.T, c *cluster, e engineOfPlan) {
	config, err := os.ReadFile(filepath.Join(c.dir, "pharos.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var members []string
	for _, site := range sites {
		members = append(members, strings.NewReplacer("SITE", site, "N", addresses[site]).Replace("{site: SITE, dsn_file: N.dsn, admin_dsn_file: N-admin.dsn}"))
	}
	stock := fmt.Sprintf("  stock: {engine: %s, rpo: 5s, members: [%s]}\n", e.name, strings.Join(members, ", "))
	for _, m := range []struct {
		change  *strings.Replacer
		visible string
	}{
		{
			strings.NewReplacer("synchronous: true", "synchronous: false"),
			"orders at city-a has synchronous replication, which would end: set databases.orders.synchronous: true",
		},
		{
			strings.NewReplacer("[orders]}", "[orders, stock]}", "databases:\n", "databases:\n"+stock),
			"orders at city-a and stock at city-a have the same server",
		},
	} {
		c.reload(m.change.Replace(string(config)), "remote")
		e.listFault(c, fault{name: "mistake", visible: m.visible})
	}
}

// listFault checks that the dry run shows a fault.
func (e engineOfPlan) listFault(c *cluster, f fault) {
	e.t.Helper()
	testkit.Eventually(e.t, func() error {
		out, err := c.pharos("remote", "", "switchover", "to-remote", "--dry-run")
		if !strings.Contains(out, f.visible) {
			return fmt.Errorf("%s: the dry run does not list it: %v\n%s", f.name, err, out)
		}
		return nil
	})
}

// testFault returns the time from the end of a run until the source accepts writes.
func (e engineOfPlan) testFault(c *cluster, f fault, end string) time.Duration {
	e.t.Helper()
	c.ready("remote", "switchover")
	reached := c.setHook("fence", waitingHook)
	if f.hook != "" {
		c.setHook(f.step, f.hook)
		if f.cause != nil {
			f.cause()
		}
	}
	var commands sync.WaitGroup // their results are checked in the state of the run
	// At the end of its input, the command would abort a run that asks, before the test has seen the question.
	input, operator := io.Pipe()
	defer operator.Close()
	commands.Go(func() { _, _ = c.nodes["remote"].RunWith(input, "switchover", "to-remote", "--reason", f.name) })
	writes := startLoad(e.t, fmt.Sprintf("fault-%d", time.Now().Unix()), 2, e.at("city-a"))
	if f.hook == "" {
		testkit.Eventually(e.t, reached)
		f.cause()
		c.touch("go")
	}
	var r planRun
	testkit.Eventually(e.t, func() (err error) {
		r, err = c.lastRun("remote")
		asked := ""
		for _, s := range r.Question.Statements {
			asked += s.Site
		}
		if err == nil && (r.Step != f.step || !strings.Contains(r.Problem, f.reason) || f.asks != "" && asked != f.asks) {
			err = fmt.Errorf("%s: found %+v, expected that step %s fails with %q, or asks about %q", f.name, r, f.step, f.reason, f.asks)
		}
		return err
	})
	from := time.Now()
	if end == "abort" {
		commands.Go(func() { _, _ = c.pharos("remote", "", "plan", "abort", r.ID) })
	} else if from = r.Blocked.Add(20 * time.Second); r.Blocked.IsZero() {
		e.t.Fatalf("%s: writes were never blocked", f.name)
	}
	var first time.Time
	testkit.Eventually(e.t, func() error {
		if first = writes.firstAfter(from); first.IsZero() {
			return fmt.Errorf("%s: city-a accepts no writes", f.name)
		}
		return nil
	})
	writes.stop()
	if f.visible != "" {
		e.listFault(c, f)
	}
	if f.repair != nil {
		f.repair()
	}
	testkit.Eventually(e.t, func() error {
		r, err := c.lastRun("remote")
		if err == nil && r.State != "rolled back" {
			err = fmt.Errorf("%s: found %+v, expected that it is rolled back", f.name, r)
		}
		return err
	})
	_ = operator.Close() // a pipe has no error
	commands.Wait()
	c.setHook("start", "")
	c.setHook("fence", "")
	return first.Sub(from)
}

// setHook replaces the commands of a hook. The result is an error until it has run.
func (c *cluster) setHook(hook, commands string) (reached func() error) {
	c.t.Helper()
	for _, name := range []string{"reached", "go"} {
		_ = os.Remove(filepath.Join(c.dir, name))
	}
	if err := os.WriteFile(filepath.Join(c.dir, hook), []byte("cd "+c.dir+"\n"+commands+"\n"), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return func() error {
		_, err := os.Stat(filepath.Join(c.dir, "reached"))
		return err
	}
}

func (c *cluster) touch(name string) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, name), nil, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// diskSize is the size of the file systems that a test can fill.
const diskSize = 512 << 20

// mountDisk creates a directory with a file system of its own.
func mountDisk(t *testing.T, dir string) {
	t.Helper()
	if err := errors.Join(os.Mkdir(dir, 0o700), unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", diskSize))); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

// resizeDisk changes the size of a file system. With 0, nothing more fits on it.
func resizeDisk(t *testing.T, dir string, size int64) {
	t.Helper()
	testkit.Eventually(t, func() error {
		var s unix.Statfs_t
		if err := unix.Statfs(dir, &s); err != nil {
			return err
		}
		used := int64(s.Blocks-s.Bfree) * s.Bsize
		return unix.Mount("tmpfs", dir, "tmpfs", unix.MS_REMOUNT, fmt.Sprintf("size=%d", max(size, used)))
	})
}

// limitDisk puts the data of a server that does not exist yet on a file system of its own, behind a link.
func (s *servers) limitDisk(site string) {
	s.t.Helper()
	mountDisk(s.t, s.disk(site))
	data := filepath.Join(s.disk(site), "data")
	err := errors.Join(os.Mkdir(data, 0o700), os.Symlink(data, filepath.Join(s.dir, site)))
	for _, dir := range []string{s.disk(site), data} {
		err = errors.Join(err, os.Chown(dir, int(s.owner.Uid), int(s.owner.Gid)))
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *servers) disk(site string) string { return filepath.Join(s.dir, site+".disk") }
