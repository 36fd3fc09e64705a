package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// A restore in place is a failover with an implied plan, which has only that dataset (ADR 66).

// Implied is the plan that restores a dataset at one of its places.
type Implied struct {
	// Plan has one dataset in Restorable. Its Name is that of the configured plan whose hooks and drills apply, or "".
	Plan
	// Lacks names the setting without which it can't run, and the remedy; "" if it can.
	Lacks string
}

// Verb returns the name of a request's command: its kind, or "restore".
func (q Request) Verb() string {
	if q.Dataset != "" {
		return "restore"
	}
	return string(q.Kind)
}

// implied returns the plan that restores a dataset at a site, or nil.
func (c Config) implied(dataset string, site policy.SiteID) *Implied {
	if i := slices.IndexFunc(c.Implied, func(p Implied) bool { return p.Restorable[0].Name == dataset && p.To == site }); i >= 0 {
		return &c.Implied[i]
	}
	return nil
}

// restoreRequest completes the request for a restore in place with the site that has the present data.
// The request may name a database instead of its dataset.
func (x *execution) restoreRequest(ctx context.Context, cfg Config, q Request) (Request, error) {
	i := slices.IndexFunc(cfg.Implied, func(p Implied) bool { return p.Restorable[0].Name == q.Dataset })
	if i < 0 {
		i = slices.IndexFunc(cfg.Implied, func(p Implied) bool { return p.Restorable[0].DatabaseName() == q.Dataset })
	}
	if i < 0 {
		return q, refuse(ErrUnknown, "found %s, expected a dataset with a place: add datasets.NAME.restore, or restore to a directory with --to", q.Dataset)
	}
	d := cfg.Implied[i].Restorable[0]
	all, err := readRecords(ctx, x.cluster)
	if err != nil {
		return q, err
	}
	q.Kind, q.Dataset, q.Plan, q.Site = Failover, d.Name, "restore-"+d.Name, x.presentSite(ctx, d, all)
	switch p := cfg.implied(d.Name, q.Site); {
	case q.Site == "":
		return q, refuse(ErrConflict, "the site that has the present data of %s is unknown: see pharos status, or restore to a directory with --to", d.Name)
	case p == nil:
		return q, refuse(ErrInvalid, "%s is at %s, where it has no place: add a node of that site to datasets.%[1]s.restore, or restore to a directory with --to", d.Name, q.Site)
	case p.Lacks != "":
		return q, refuse(ErrInvalid, "%s can't be restored in place: %s", d.Name, p.Lacks)
	}
	return q, nil
}

// presentSite returns the site of a dataset's source, or of the primary of its database; "" if that is unknown.
func (x *execution) presentSite(ctx context.Context, d replication.Dataset, all records) policy.SiteID {
	name := d.DatabaseName()
	if name == "" {
		source, mover := x.locate(ctx, d, all)
		if _, installed := mover.installedAt(d.Name, mover.To); installed { // the source follows in the step protect
			return mover.To
		}
		return source
	}
	switch primaries := findLag(x.cluster.Lag(), name).Writes(time.Now()).Sites; len(primaries) {
	case 0:
		return all.primaries[name].Site
	case 1:
		return primaries[0]
	}
	return ""
}

// method is Run.Method. For a restore in place, it names the time and the data that is replaced.
func (x *execution) method() string {
	if x.run.Dataset == "" {
		return x.run.Method()
	}
	state := "its latest backup"
	if !x.run.At.IsZero() {
		state = backup.FormatTime(x.run.At) + " UTC"
	}
	place, _ := x.plan.Restorable[0].PlaceAt(string(x.run.To))
	replaced := place.Path
	if x.run.Restores[0].isMachine() {
		replaced = "the machine"
	}
	return fmt.Sprintf("Restores %s to %s. This replaces %s on %s at %s%s.", x.run.Dataset, state, replaced, place.Node, x.run.To,
		words.Prefix(", and interrupts ", NameServices(x.run.Services)))
}
