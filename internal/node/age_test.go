package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/integration/tier"
	runreport "github.com/scloudstack/pharos/internal/report"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// Three nodes have a drill and two orders each day, a failover each week, a promotion each month and a
// run each quarter. The default retention is 400 days, and the audit is cut every 40 days. So the
// scenario compares two later days on which the audit is equally full.
//
// The test writes the records of drills, runs and promotions, whose execution needs real servers.
func TestAgeOfTheState(t *testing.T) {
	tier.Soak(t, 3*time.Minute)
	const level, last = 450, 811
	synctest.Test(t, func(t *testing.T) {
		c := newAgingCluster(t)
		c.start()
		defer func() { c.stop() }()
		costs := map[int]stateCost{}
		var firstRun, lastDrill string
		var firstPage []byte
		for day := 1; day <= last; day++ {
			c.pass(3)
			lastDrill = c.drill(day)
			c.override(day)
			if day%7 == 0 {
				c.pass(5, "city-a")
				c.pass(5)
			}
			if day%30 == 0 {
				c.promote(day)
			}
			if day%91 == 0 {
				if id := c.switchOver(day); firstRun == "" {
					firstRun, firstPage = id, c.page(c.nodes[0], id)
				}
			}
			c.pass(1)
			if slices.Contains([]int{1, 200, 400, level, 630, last}, day) {
				costs[day] = c.restart()
				t.Logf("RESULT day %d: %v", day, costs[day])
			}
			c.suspend()
		}
		c.pass(5)
		for _, n := range c.nodes {
			c.checkHistory(n, lastDrill)
			if !bytes.Equal(c.page(n, firstRun), firstPage) {
				t.Errorf("the report of %s has changed", firstRun)
			}
		}
		costs[last].checkLevel(t, costs[level])
	})
}

// stateCost has the figures of a node. heap is that of all three nodes.
type stateCost struct {
	entries, sizes map[policy.Kind]int
	folder, heap   int
	startAllocs    int
	startCPU       time.Duration
}

func (s stateCost) String() string {
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(s.entries)) {
		kinds = append(kinds, fmt.Sprintf("%d %s (%d KB)", s.entries[kind], kind, s.sizes[kind]/1000))
	}
	return fmt.Sprintf("data folder %d KB; heap of three nodes %d KB; start with %d allocations in %v of CPU; entries: %s",
		s.folder/1000, s.heap/1000, s.startAllocs, s.startCPU.Round(time.Millisecond), strings.Join(kinds, ", "))
}

// checkLevel compares the figures with those of a year before. Runs and promotions are never deleted,
// and each run keeps the drills of its report.
func (s stateCost) checkLevel(t *testing.T, before stateCost) {
	atMost := func(name string, found, limit int) {
		if found > limit {
			t.Errorf("%s: found %d, expected at most %d", name, found, limit)
		}
	}
	live, runs := 0, s.entries[policy.KindRun]-before.entries[policy.KindRun]
	for kind, count := range s.entries {
		limit := before.entries[kind]*103/100 + 2
		live += s.sizes[kind]
		switch kind {
		case policy.KindRun, policy.KindPromotion:
			continue
		case policy.KindDrill:
			limit += 13 * runs
		case policy.KindRunCommand: // of every tenth drill
			limit += 2 * runs
		}
		atMost("entries of the kind "+string(kind), count, limit)
	}
	atMost("bytes in the data folder", s.folder, 3*live+1<<20) // the journal has keys too, and is compacted when it has doubled
	atMost("bytes on the heap", s.heap, before.heap*5/4)
	atMost("allocations of a start", s.startAllocs, before.startAllocs*11/10)
}

// restart measures the running nodes, and then a start.
func (c *agingCluster) restart() stateCost {
	s := stateCost{entries: map[policy.Kind]int{}, sizes: map[policy.Kind]int{}, heap: int(memory().HeapAlloc)}
	c.stop()
	c.check(filepath.WalkDir(filepath.Join(c.dir, "r1"), func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			s.folder += int(info.Size())
		}
		return err
	}))
	allocs, cpu := memory().Mallocs, cpuTime()
	n := c.open("r1")
	s.startCPU = cpuTime() - cpu
	s.startAllocs = int(memory().Mallocs - allocs)
	for e := range n.loop.Replica.Entries() {
		s.entries[e.Entry.Kind]++
		s.sizes[e.Entry.Kind] += len(e.Bytes())
	}
	n.Close()
	c.start()
	c.pass(5)
	return s
}

func memory() (m runtime.MemStats) {
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return m
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// checkHistory checks that a node has the same entries as the others, and can show them.
func (c *agingCluster) checkHistory(n *Node, lastDrill string) {
	t, ctx := c.t, c.t.Context()
	digest := func(n *Node) string {
		text, err := n.loop.query(ctx, func(l *loop, _ time.Time) string { return fmt.Sprint(l.Replica.Digest()) })
		c.check(err)
		return text
	}
	if got, want := digest(n), digest(c.nodes[0]); got != want {
		t.Errorf("found the entries %s, expected %s as on a1", got, want)
	}
	if verdict, err := n.VerifyAudit(ctx); err != nil || !verdict.Good || len(verdict.Chains) != len(c.nodes) {
		t.Errorf("audit: found %+v, %v", verdict, err)
	}
	events, err := n.Events(ctx, time.Now().Add(-25*time.Hour), time.Now())
	if err != nil || len(events) == 0 {
		t.Errorf("events of the last day: found %v, %v", events, err)
	}
	drills, err := n.drills.Drills(ctx)
	c.check(err)
	year := slices.DeleteFunc(drills, func(r plan.Run) bool { return time.Since(r.Started) > 399*24*time.Hour+time.Hour })
	if len(year) != 399 || year[len(year)-1].ID != lastDrill {
		t.Fatalf("found %d drills in the last 399 days, expected one on each, and %s last", len(year), lastDrill)
	}
	if bytes.Contains(c.page(n, lastDrill), []byte("is not in this file")) {
		t.Errorf("the report of %s lacks a drill", lastDrill)
	}
}

// page returns the report of a run or a drill, whose signatures must be valid.
func (c *agingCluster) page(n *Node, id string) []byte {
	e, err := n.RunEvidence(c.t.Context(), id)
	c.check(err)
	if e.Warning != "" {
		c.t.Errorf("report of %s: %s", id, e.Warning)
	}
	page, err := runreport.Render(e.Evidence)
	c.check(err)
	return page
}

// override gives an order and clears it, each day on another node.
func (c *agingCluster) override(day int) {
	r := &rig{t: c.t, node: c.nodes[day%len(c.nodes)]}
	r.override("city-b")
	_, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Clear: true})
	c.check(err)
}

func passedStep(step plan.Step) plan.StepRecord {
	return plan.StepRecord{Step: step, Result: "ok", Evidence: strings.Repeat("evidence ", 15), Started: time.Now(), Ended: time.Now()}
}

// drill stores the records of a drill with three datasets. An operator ends every tenth drill.
func (c *agingCluster) drill(day int) string {
	n, ctx := c.nodes[2], c.t.Context()
	r, err := n.StartDrill(ctx, drill.Request{Plan: "to-remote", Author: "ann", Reason: "daily"})
	c.check(err)
	drills, err := n.drills.Drills(ctx)
	c.check(err)
	r.Follow(drills)
	for _, name := range []string{"orders", "uploads", "images"} {
		r.Drill.Choices = append(r.Drill.Choices, replication.Choice{Dataset: name, Store: "vault", Point: r.Started, Until: r.Started, Size: 1 << 30})
		r.Drill.Data = append(r.Drill.Data, plan.DrillData{Dataset: name, Store: "vault", Until: r.Started, Size: 1 << 30, Took: time.Minute})
	}
	result := plan.Done
	if day%10 == 0 {
		result = plan.DrillCanceled
		c.check(n.CommandPlan(ctx, plan.Command{Run: r.ID, Action: "abort", Author: "ann"}))
	}
	for _, step := range r.Sequence {
		r.Step, r.Steps, r.Version = step, append(r.Steps, passedStep(step)), r.Version+1
		if step == plan.StepClean {
			r.State, r.Ended, r.Drill.Result, r.Drill.Decided = result, time.Now(), result, time.Now()
		}
		c.check(n.storeDrill(ctx, r))
	}
	return r.ID
}

// switchOver stores the record of a run that has ended, and gives its orders.
func (c *agingCluster) switchOver(day int) string {
	n, ctx := c.nodes[0], c.t.Context()
	c.pass(1)
	r := plan.Run{
		ID: fmt.Sprintf("to-remote-%04d", day), Plan: "to-remote", Kind: plan.Switchover, Author: "ann", Owner: "a1",
		From: []policy.SiteID{"city-a", "city-b"}, To: "remote", State: plan.Done, Started: time.Now(), Ended: time.Now(),
		Sequence: []plan.Step{plan.StepCheck, plan.StepStart, plan.StepFence, plan.StepSync, plan.StepPromote, plan.StepVerify, plan.StepRedirect, plan.StepProtect},
	}
	for _, step := range r.Sequence {
		r.Step, r.Steps = step, append(r.Steps, passedStep(step))
	}
	drills, err := n.drills.Drills(ctx)
	c.check(err)
	r.Follow(drills)
	value, err := json.Marshal(r)
	c.check(err)
	c.check(n.storeEntry(ctx, policy.Entry{Kind: policy.KindRun, Key: r.ID, Author: r.Author, Rank: 1, Value: value}, true))
	for _, site := range []policy.SiteID{"remote", "city-a"} {
		_, err := n.redirect(ctx, plan.Redirection{Services: []policy.ServiceID{"shop"}, To: site, Author: r.Author, Reason: r.ID})
		c.check(err)
	}
	return r.ID
}

func (c *agingCluster) promote(day int) {
	now := time.Now()
	c.check(c.nodes[1].storeReport(c.t.Context(), failover.Report{
		ID: fmt.Sprint(day), Database: "orders", From: "city-a", To: "city-b", Cause: failover.NoReply, Owner: "b1", Failed: now, Claimed: now, Opened: now,
	}))
}
