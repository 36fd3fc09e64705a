package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Runs and automatic promotions take turns at a database with a pair. They learn of each other only
// through the stored records. No acknowledged commit depends on that: the register protects these.

// paired reports whether the member of a database at a site belongs to a pair.
func paired(d *Database, site policy.SiteID) bool {
	return d.Failover != nil && d.Failover.Other(site) != ""
}

// pair returns the database with automatic failover that has this name, or nil.
func (c Config) pair(name string) *Database {
	if i := slices.IndexFunc(c.Pairs, func(d Database) bool { return d.Name == name }); i >= 0 {
		return &c.Pairs[i]
	}
	return nil
}

// holds reports whether a run is between the start of its fence and the end of its step redirect.
func (r *Run) holds() bool {
	fencing := !r.Blocked.IsZero() || r.position(r.Step) >= r.position(StepFence)
	return fencing && r.Moved.IsZero() && !r.State.Final()
}

// Holds reports whether automatic claims are forbidden for a database. That is the case during a run's
// move, and until the register names the member of an operator's failover. A stuck rollback does not forbid
// them, because it may wait for a lost primary.
func (r *Runner) Holds(ctx context.Context, database string) bool {
	all, err := readRecords(ctx, r.cluster)
	if p, d := all.primaries[database], r.config().pair(database); err != nil || p.Unclaimed && d != nil && paired(d, p.Site) {
		return true
	}
	return slices.ContainsFunc(all.runs, func(run Run) bool {
		return slices.Contains(run.Databases, database) && run.holds() && !run.stuck(time.Now())
	})
}

// Redirects reports whether a run has begun to move the data of a service, and has not changed its answer yet.
func (r *Runner) Redirects(ctx context.Context, service policy.ServiceID) bool {
	runs, _ := r.Runs(ctx) // fails only while the node stops
	return slices.ContainsFunc(runs, func(run Run) bool { return run.holds() && slices.Contains(run.Services, service) })
}

// Recorded returns the site of the member of a database that was promoted last, or "", and the sites
// whose members are not its replicas yet.
func (r *Runner) Recorded(ctx context.Context, database string) (primary policy.SiteID, replaced []policy.SiteID) {
	all, _ := readRecords(ctx, r.cluster) // fails only while the node stops
	return all.primaries[database].Site, r.config().missingReplicas(all.primaries[database])
}

// RecordPromotion stores that the member at a site was promoted automatically, after a claim at a time.
// All nodes then fence the former primary when they reach it.
func (r *Runner) RecordPromotion(ctx context.Context, database string, site policy.SiteID, claimed time.Time) error {
	d := r.config().pair(database)
	if d == nil {
		return fmt.Errorf("the database %s has no automatic failover", database)
	}
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return err
	}
	p := Primary{Database: database, Site: site, Started: time.Now(), Since: claimed.UTC(), Replaced: sitesBesides(d, site)}
	if after := all.precedence(Plan{Databases: []Database{*d}}, p.Started.Truncate(time.Millisecond)); !after.IsZero() {
		p.Started = after
	}
	return p.store(ctx, r.cluster, "machine", false)
}

// overtaken reports whether the pair of a database has got another primary since the start of a run.
func (r *Run) overtaken(d *Database, last Primary) bool {
	return paired(d, last.Site) && last.Run != r.ID && last.Started.After(cmp.Or(r.Precedence, r.Started))
}

// failedOver returns the reason why a run must not continue after a promotion in a pair, or "". A
// rescue continues if that has promoted its own target.
func (r records) failedOver(run *Run, p Plan) string {
	for _, d := range p.Databases {
		if last := r.primaries[d.Name]; run.overtaken(&d, last) && (run.Planned() || last.Site != run.To) {
			return last.meanwhile() + ": see pharos databases"
		}
	}
	return ""
}

func (p Primary) meanwhile() string {
	return fmt.Sprintf("%s has moved to %s meanwhile (%s)", p.Database, p.Site, cmp.Or(p.Run, "automatic failover"))
}

// sitesBesides returns the sites of all members of a database but one.
func sitesBesides(d *Database, site policy.SiteID) (others []policy.SiteID) {
	for _, m := range d.Members {
		if m.Site != site {
			others = append(others, m.Site)
		}
	}
	return others
}

// Keeps reports whether the data of a former primary must not be replaced yet: a run has not searched
// its log, or has found writes there that it must not lose.
func (r *Runner) Keeps(ctx context.Context, database string, site policy.SiteID) bool {
	all, _ := readRecords(ctx, r.cluster) // fails only while the node stops
	former := Instance{database, site}
	run, err := all.find(all.primaries[database].Run)
	switch {
	case err != nil:
		return false
	case slices.ContainsFunc(run.Stray, func(s Stray) bool { return s.Instance == former }):
		return true
	case run.State.Final() || !slices.Contains(run.From, site):
		return false
	case run.Planned():
		return !slices.Contains(run.Searched, database)
	}
	_, comparable := all.replacedBy(former)
	return comparable && !measured(run.RealLosses, former)
}

func measured(losses []RealLoss, former Instance) bool {
	return slices.ContainsFunc(losses, func(l RealLoss) bool { return l.Instance == former })
}
