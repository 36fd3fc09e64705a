package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/replication"
)

// night is a sequence of failures, repairs and planned work, with a customer and an operator. Its
// methods must be called from the goroutine of the test.
type night struct {
	*witness
	faults   *faults
	operator *operator
	work     sync.WaitGroup // commands in the background
	working  atomic.Int32   // their number
	weight   string         // the checksums of the ballast
	healthy  judge.Healthy  // the current such period; From is zero while something is broken
}

// newNight sets the shop up. It returns when the customer can order, all data has its copies, and no
// node shows a problem.
func newNight(t lab.TB, e engine, seed uint64, v variant) *night {
	t.Helper()
	d := deploy(t, e, seed, v)
	n := &night{witness: newWitness(d), faults: newFaults(d)}
	n.operator = &operator{witness: n.witness, phone: n}
	t.Cleanup(n.work.Wait)
	t.Cleanup(func() {
		if t.Failed() {
			n.with(func(r *judge.Record) { t.Logf("%s with the seed %d:\n%s", e.name, seed, r.Timeline()) })
		}
	})
	n.awaitOrder("")
	if v.app.evening != nil {
		testkit.Eventually(t, func() error { return v.app.evening(n) })
	}
	testkit.Eventually(t, func() error { return d.step(d.sites[0].edge, nil, "first backup") })
	testkit.Eventually(t, func() error { return d.step(d.sites[0].edge, nil, "doctor") }) // sessions and replicas are still starting
	d.must(d.syncDisks())
	d.must(n.operate(testkit.Timeout, n.ready)) // the application may have started at city-b first
	n.begun.Store(true)
	time.Sleep(time.Second) // the first failure meets the full load
	n.healthy = judge.Healthy{From: time.Now()}
	n.with(func(r *judge.Record) { // the night begins now
		r.Views, r.Notifications = nil, nil
		r.Orders = slices.DeleteFunc(r.Orders, func(o judge.Order) bool { return o.Error != "" })
	})
	return n
}

// ready returns nil if all nodes show no problem, and show that all data has been copied.
func (n *night) ready() error {
	views := n.lastViews()
	if len(views) < len(n.sites) {
		return fmt.Errorf("found %d nodes that respond, expected %d", len(views), len(n.sites))
	}
	for _, v := range views {
		if len(v.Summary.Problems) > 0 {
			return fmt.Errorf("%s: %s: %s", v.Node, v.Summary.Problems[0].Cause, v.Summary.Problems[0].Headline())
		}
		if i := slices.IndexFunc(v.Datasets, func(d replication.Status) bool { return d.CompleteTo.IsZero() }); i >= 0 {
			return fmt.Errorf("%s: %s was not copied to %s yet", v.Node, v.Datasets[i].Dataset, v.Datasets[i].Target)
		}
		if len(v.Runs) > 0 || !v.Databases[0].OK() {
			return fmt.Errorf("%s: found the runs %+v and the databases %+v", v.Node, v.Runs, v.Databases)
		}
		if !v.Failovers[0].Possible() {
			return fmt.Errorf("%s: %s", v.Node, v.Failovers[0].FailoverText())
		}
	}
	return nil
}

// play carries out the steps of a script, one in each line.
func (n *night) play(script string) {
	n.t.Helper()
	for line := range strings.Lines(script) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			if err := n.do(line); err != nil {
				n.t.Fatalf("%s: %v", line, err)
			}
		}
	}
}

// change records a step that changes the deployment, and carries it out.
func (n *night) change(s judge.Step, do func() error) error {
	s.At = time.Now()
	var index int
	n.with(func(r *judge.Record) { index, r.Steps = len(r.Steps), append(r.Steps, s) })
	n.endHealthy(time.Now())
	err := do()
	n.with(func(r *judge.Record) { r.Steps[index].CutOff = n.faults.cutOff() })
	n.beginHealthy()
	return err
}

func (n *night) beginHealthy() {
	if n.faults.none() {
		n.healthy = judge.Healthy{From: time.Now(), Repaired: true}
	}
}

func (n *night) endHealthy(at time.Time) {
	n.healthy.To = at
	if !n.healthy.From.IsZero() {
		n.with(func(r *judge.Record) { r.Healthy = append(r.Healthy, n.healthy) })
	}
	n.healthy = judge.Healthy{}
}

// operate lets the operator work until a check returns nil, or a time is over.
func (n *night) operate(limit time.Duration, check func() error) error {
	return testkit.Poll{For: limit, Every: watchEvery}.Until(func() error {
		if began := time.Now(); n.operator.act() {
			n.endHealthy(began)
			n.beginHealthy()
		}
		return check()
	})
}

// wait lets the customer and the operator work for a time.
func (n *night) wait(d time.Duration) {
	_ = n.operate(d, func() error { return errors.New("the time is not over") })
}

// awaitOrder waits until a new order is acknowledged by the shop at a site; "" stands for any site.
func (n *night) awaitOrder(site string) {
	n.t.Helper()
	began := time.Now()
	n.must(n.operate(testkit.Timeout, func() error {
		if o, _ := n.lastOrder(); o.Began.Before(began) || site != "" && o.File != site {
			return fmt.Errorf("found no new order at %q; the last one: %+v", site, o)
		}
		return nil
	}))
}

// noFailedOrder returns an error if an order has failed since the night began.
func (n *night) noFailedOrder() (err error) {
	time.Sleep(orderTimeout) // an order that hangs is recorded at its end
	n.with(func(r *judge.Record) {
		if i := slices.IndexFunc(r.Orders, func(o judge.Order) bool { return o.Error != "" }); i >= 0 {
			err = fmt.Errorf("order %d of %s failed: %s", r.Orders[i].ID, r.Orders[i].Began.UTC().Format(time.TimeOnly), r.Orders[i].Error)
		}
	})
	return err
}

// morning repairs everything, and lets the operator work until the deployment is at rest. It then checks the
// backups and the data, and returns the record.
func (n *night) morning() *judge.Record {
	n.t.Helper()
	if !n.faults.none() {
		n.must(n.change(judge.Step{Text: "repair everything"}, n.faults.repairAll))
	}
	n.operator.morning = true
	n.awaitRest()
	rested := time.Now()
	n.endHealthy(rested)
	n.work.Wait()
	n.restoreBackups(n.sites[len(n.sites)-1])
	if n.movedSince(rested) { // on an overloaded machine; the files of the other site need time to follow
		n.beginHealthy()
		n.awaitRest()
	}
	n.stop()
	n.readMorning()
	if n.app.morning != nil {
		if err := n.app.morning(n); err != nil {
			n.t.Errorf("%v", err)
		}
	}
	return &n.record
}

// movedSince reports whether several sites have stored the files of the orders since a time.
func (n *night) movedSince(t time.Time) bool {
	sites := map[string]bool{}
	n.with(func(r *judge.Record) {
		for _, o := range r.Orders {
			if o.Error == "" && o.Ended.After(t.Add(-judge.Quiet)) {
				sites[o.File] = true
			}
		}
	})
	return len(sites) > 1
}

// awaitRest lets the operator work until the deployment is at rest, or more waiting would not change the verdict.
func (n *night) awaitRest() {
	began := time.Now()
	err := n.operate(2*testkit.Timeout, func() error {
		err := n.atRest()
		if err != nil && min(time.Since(began), time.Since(n.healthy.From)) > patience {
			return testkit.Final(err)
		}
		return err
	})
	if err != nil { // the judge reports the remaining runs and alarms
		n.with(func(r *judge.Record) {
			r.Notes = append(r.Notes, judge.Step{At: time.Now(), Text: "end of the wait: " + err.Error()})
		})
	}
}

// patience is the time after the last repair or command by which every alarm is overdue.
const patience = judge.LongestGrace + 20*time.Second

// atRest returns nil if all work, runs and alarms have ended, and all data has its copies. It records its time as that
// of the morning.
func (n *night) atRest() (err error) {
	now := time.Now()
	n.with(func(r *judge.Record) { r.Morning.At, err = now, r.Unrest(now) })
	if n.working.Load() > 0 || now.Sub(n.healthy.From) < judge.Quiet {
		err = errors.Join(err, errors.New("a command or a repair is too recent"))
	}
	return errors.Join(err, n.ready(), n.copied())
}

// copied returns nil if the uploads were copied after the last change, and after the TTL of its DNS answer.
func (n *night) copied() error {
	settled := n.healthy.From.Add(3 * time.Second)
	for _, v := range n.lastViews() {
		for _, d := range v.Datasets {
			awaits := slices.ContainsFunc(d.Awaited, func(a replication.Awaited) bool { return a.After.Before(settled) })
			if d.Dataset == "uploads" && (d.CompleteTo.Before(settled) || awaits || d.Foreign != nil || d.Closed != nil) {
				return fmt.Errorf("%s: %s is complete to %s but for %v, with the foreign objects %v and the closed %v", v.Node, d.Target, d.CompleteTo, d.Awaited, d.Foreign, d.Closed)
			}
		}
	}
	return nil
}

// readMorning records the runs, and the orders at the servers that acknowledged the last one.
func (n *night) readMorning() {
	n.t.Helper()
	last, _ := n.lastOrder()
	row, err := n.site(last.Row)
	n.must(err)
	file, err := n.site(last.File)
	n.must(err)
	testkit.Eventually(n.t, func() (err error) {
		m := &n.record.Morning
		if n.app.foreign() {
			m.Rows, m.Files, err = n.browse()
			return err
		}
		m.Files, err = n.app.readFiles(file.edge.Path(n.app.uploads))
		if err == nil {
			_, m.Rows, err = n.readRows(row)
		}
		return err
	})
	client := api.NewSocketClient(row.socket())
	defer client.Close()
	plans, err := client.Plans(context.Background())
	n.must(err)
	for _, r := range plans.Runs {
		if r.Plan != "login" { // the other plan of the night group has no customer
			n.record.Runs = append(n.record.Runs, r)
		}
	}
}

func (n *night) hasPower(name string) bool {
	s, err := n.site(name)
	return err != nil || !n.faults.dark[s]
}

// acceptsWrites reports whether a database server may accept writes. That includes one that hangs.
func (n *night) acceptsWrites(name string) bool {
	s, err := n.site(name)
	if err != nil {
		return true
	}
	i, _, err := n.readRows(s)
	return i.Writable || errors.Is(err, context.DeadlineExceeded)
}
