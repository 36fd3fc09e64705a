package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Both limits together are less than that of a request to the API.
const (
	drainSwitchWait = 30 * time.Second // for the switchovers
	drainClaimWait  = 12 * time.Second // for the primaries to stop waiting
)

// Placement is a database with the site of its primary, which is "" if it is unknown.
type Placement struct {
	Database
	Primary policy.SiteID
}

// Drain is the work on databases around the drain of a site: their primaries leave the site before
// it, and stop waiting for its replicas after it.
type Drain struct {
	Runner         *Runner
	Site           policy.SiteID
	Databases      []Placement // that fail over, or that a service follows
	Author, Reason string
	// Claimed returns the site of the member that the register of a database names as running alone, or "".
	Claimed func(database string) policy.SiteID
}

// Switches returns a switchover for each primary at the site, after its dry run. A primary that is on its
// way there has an obstacle.
func (d Drain) Switches(ctx context.Context) ([]policy.Switch, error) {
	status, err := d.Runner.cluster.State(ctx)
	if err != nil {
		return nil, err
	}
	stored, err := readRecords(ctx, d.Runner.cluster)
	if err != nil {
		return nil, err
	}
	var list []policy.Switch
	open := stored.open()
	for _, db := range d.Databases {
		arrives := func(r Run) bool { return r.To == d.Site && r.Moved.IsZero() && slices.Contains(r.Databases, db.Name) }
		hasMember := slices.ContainsFunc(db.Members, func(m Member) bool { return m.Site == d.Site })
		if i := slices.IndexFunc(open, arrives); i >= 0 {
			obstacle := fmt.Sprintf("%s is moving it there: see pharos plan status %[1]s", open[i].ID)
			list = append(list, policy.Switch{Database: db.Name, From: d.Site, Obstacle: obstacle})
		} else if db.Primary == d.Site || db.Primary == "" && hasMember {
			list = append(list, d.switchOf(db, status))
		}
	}
	var all supervise.WaitGroup
	for i, s := range list {
		if s.Obstacle == "" {
			all.Go(ctx, func() { list[i].Obstacle = d.dryRun(ctx, s) })
		}
	}
	all.Wait()
	return list, ctx.Err()
}

// switchOf returns the switchover of a database, with an obstacle that needs no dry run.
func (d Drain) switchOf(db Placement, status policy.Status) policy.Switch {
	s, cfg := policy.Switch{Database: db.Name, From: d.Site}, d.Runner.config()
	if db.Failover != nil {
		s.To = db.Failover.Other(d.Site)
	}
	switch {
	case db.Primary == "":
		s.Obstacle = "its primary is not known yet: see pharos databases " + db.Name
	case s.To == "":
		s.Obstacle = "it has no automatic failover there: move it with a plan first"
	case slices.ContainsFunc(status.Sites, func(v policy.SiteStatus) bool { return v.Site == s.To && (v.Drained || v.Lost) }):
		s.Obstacle = fmt.Sprintf("%s is drained or declared lost: see pharos status", s.To)
	case !cfg.executes(cfg.Node):
		s.Obstacle = "this node does not have the role plan: run the command on " + words.Or(words.Each(cfg.Nodes, func(n Node) policy.NodeID { return n.Name }))
	}
	return s
}

func (d Drain) request(s policy.Switch) Request {
	return Request{Kind: Switchover, Database: s.Database, Site: s.To, Author: d.Author, Reason: d.Reason}
}

// dryRun returns the reason why a switchover can't run without an operator, or "".
func (d Drain) dryRun(ctx context.Context, s policy.Switch) string {
	f, err := d.Runner.DryRun(ctx, d.request(s))
	switch {
	case err != nil:
		return err.Error()
	case len(f.Obstacles) == 0 && f.Steps[0].Now.Question != nil:
		return "that needs a confirmation: run " + d.request(s).command()
	}
	return words.Line(f.Obstacles)
}

// Switch runs the switchovers without an obstacle, and returns them all. Those that have not moved
// their primary in time have an obstacle then.
func (d Drain) Switch(ctx context.Context, list []policy.Switch) []policy.Switch {
	list = slices.Clone(list)
	var all supervise.WaitGroup
	for i, s := range list {
		if s.Obstacle == "" {
			all.Go(ctx, func() { list[i].Obstacle = d.run(ctx, s) })
		}
	}
	all.Wait()
	return list
}

// run returns the reason why a switchover has not moved its primary, or "". It waits for the end of the
// run if it can: the former primary must not be stopped before it is a replica.
func (d Drain) run(ctx context.Context, s policy.Switch) string {
	run, err := d.Runner.Start(ctx, d.request(s))
	if err != nil {
		return err.Error()
	}
	ctx, cancel := context.WithTimeout(ctx, drainSwitchWait)
	defer cancel()
	for !run.State.Final() && run.State != Paused && supervise.Sleep(ctx, readInterval) {
		all, _ := readRecords(ctx, d.Runner.cluster) // fails only when ctx ends
		if now, err := all.find(run.ID); err == nil {
			run = now
		}
	}
	if run.Moved.IsZero() {
		return fmt.Sprintf("%s is %s in step %s%s%s: see pharos plan status %[1]s", run.ID, run.State, run.Step, words.Prefix(": ", run.Problem), d.abort(ctx, run))
	}
	return ""
}

// abort ends a switchover for which the drain no longer waits, also after ctx has ended. Otherwise, it could
// block writes when nobody expects that. It returns a sentence about the future of the run, or "".
func (d Drain) abort(ctx context.Context, run Run) string {
	if run.State.Final() || run.State == RollingBack {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := d.Runner.Command(ctx, Command{Run: run.ID, Action: "abort", Author: d.Author, Reason: "the drain has given up"}); err != nil {
		return ". It could not be aborted, and continues"
	}
	return ". It is aborted, unless its promotion has just started"
}

// paired returns the databases whose replica in the pair is at the site after the switchovers, with
// their primaries then.
func (d Drain) paired(switches []policy.Switch) (list []Placement) {
	for _, db := range d.Databases {
		for _, s := range switches {
			if s.Database == db.Name && s.Obstacle == "" {
				db.Primary = s.To
			}
		}
		if db.Failover != nil && db.Primary != "" && db.Failover.Other(d.Site) == db.Primary {
			list = append(list, db)
		}
	}
	return list
}

// Warnings describes the effect of the drain on the pairs with a replica at the site.
func (d Drain) Warnings(switches []policy.Switch) []string {
	return words.Each(d.paired(switches), func(db Placement) string {
		if db.Failover.NeverAlone {
			return fmt.Sprintf("commits of %s wait while its member at %s is stopped (without_replica: wait)", db.Name, d.Site)
		}
		return fmt.Sprintf("%s runs alone at %s until the drain ends, so that its member at %s can be stopped", db.Name, db.Primary, d.Site)
	})
}

// AwaitClaims waits until no primary waits for a replica at the drained site, and the former primaries there
// are replicas. It returns the databases for which that was not measured in time, as a text; "" if there are none.
func (d Drain) AwaitClaims(ctx context.Context, switches []policy.Switch) string {
	ctx, cancel := context.WithTimeout(ctx, drainClaimWait)
	defer cancel()
	left := slices.DeleteFunc(d.paired(switches), func(db Placement) bool { return db.Failover.NeverAlone })
	leaving := d.leaving(ctx, nil)
	for start := time.Now(); len(left)+len(leaving) > 0 && supervise.Sleep(ctx, readInterval); {
		leaving = d.leaving(ctx, leaving)
		measured := d.Runner.cluster.Lag()
		left = slices.DeleteFunc(left, func(db Placement) bool {
			primary := findLag(measured, db.Name).Member(string(db.Primary))
			fresh := primary.Known() && primary.Age < time.Since(start)
			runsAlone := primary.Role == database.Primary && primary.Required == 0
			return fresh && runsAlone && d.Claimed(db.Name) == db.Primary
		})
	}
	waiting := words.Each(left, func(db Placement) string {
		return fmt.Sprintf("%s may still wait for its member at %s: do not stop that server yet, and see pharos databases %[1]s", db.Name, d.Site)
	})
	return strings.Join(append(leaving, waiting...), "; ")
}

// leaving describes the unfinished runs that move a primary from the site within its pair. It returns last
// if ctx has ended.
func (d Drain) leaving(ctx context.Context, last []string) (list []string) {
	all, err := readRecords(ctx, d.Runner.cluster)
	if err != nil {
		return last
	}
	for _, run := range all.open() {
		if run.Database != "" && slices.Contains(run.From, d.Site) {
			list = append(list, fmt.Sprintf("%s may not be a replica yet: do not stop that server, and see pharos plan status %s", Instance{run.Database, d.Site}, run.ID))
		}
	}
	return list
}
