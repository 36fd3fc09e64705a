package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

func (d *doctor) databases() {
	for _, db := range d.Settings.Databases.Databases {
		for _, m := range db.Members {
			d.startAll(fmt.Sprintf("%s at %s", db.Name, m.Site), func(ctx context.Context) []Finding { return d.member(ctx, db, m) })
		}
		if d.Settings.Node.Roles.Probe || d.moves(db) {
			d.start(db.Name, func(ctx context.Context) Finding { return d.onePrimary(ctx, db) })
		}
		if d.Settings.Node.Roles.Probe && len(db.Members) > 1 {
			d.startAll(db.Name, func(ctx context.Context) []Finding { return d.sameLimits(ctx, db) })
		}
		if d.moves(db) && len(db.Members) > 1 {
			d.startAll(db.Name, func(ctx context.Context) []Finding { return d.sameHosts(ctx, db) })
		}
	}
}

// moves reports whether this node may change the primary of a database.
func (d *doctor) moves(db database.Config) bool {
	inPlan := func(p plan.Plan) bool {
		return slices.ContainsFunc(p.Databases, func(o plan.Database) bool { return o.Name == db.Name })
	}
	return d.Settings.Node.Roles.Plan && (db.Failover != nil || slices.ContainsFunc(d.Settings.Plans.Plans, inPlan))
}

// purposes returns the accounts that the roles of this node need at a member.
func (d *doctor) purposes(db database.Config, m database.Member) []database.Purpose {
	backsUp := func(ds replication.Dataset) bool {
		return ds.DatabaseName() == db.Name && d.copies(ds)
	}
	needed := map[database.Purpose]bool{
		database.Monitor: d.Settings.Node.Roles.Probe, database.Admin: d.moves(db), database.Backup: slices.ContainsFunc(d.datasets(), backsUp),
		database.Compare: slices.Contains(d.Settings.NodePurposes(db, d.Settings.Node), database.Compare),
	}
	return slices.DeleteFunc(database.Purposes(), func(p database.Purpose) bool { return !needed[p] || m.Login(p).File == "" })
}

// member tests the accounts at a server. An unreachable server is one failure.
func (d *doctor) member(ctx context.Context, db database.Config, m database.Member) (all []Finding) {
	for _, purpose := range d.purposes(db, m) {
		found, err := d.account(ctx, db, m, purpose)
		if err != nil {
			found = []Finding{loginFailure(db, m.Login(purpose).File, err)}
		}
		if faultOf(err) == database.Unreachable && m.RestoreOnly {
			return []Finding{notTested("it does not answer, and has replica: false", "")}
		}
		if faultOf(err) == database.Unreachable {
			return append(all, found...)
		}
		for _, f := range found {
			all = append(all, f.of(fmt.Sprintf("(%s)", purpose)))
		}
	}
	return all
}

func (d *doctor) account(ctx context.Context, db database.Config, m database.Member, purpose database.Purpose) ([]Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*d.Timeout) // the login, then the queries
	defer cancel()
	if purpose == database.Monitor {
		return monitor(ctx, db, m.Monitor)
	}
	obstacles, risks, err := database.Check(ctx, db, m, purpose)
	found := words.Each(obstacles, func(o words.Obstacle) Finding { return failed(o.Cause(), o.Next()) })
	if purpose == database.Backup {
		found = append(found, slices.DeleteFunc(words.Each(dblog.Programs(db.Engine), installed), func(f Finding) bool { return f.Result == OK })...)
	}
	if len(found) == 0 {
		found = []Finding{passed("has the privileges and settings that it needs")}
	}
	if len(db.Members) > 1 { // a single server has no replica
		found = append(found, words.Each(risks, riskFinding)...)
	}
	return found, err
}

func riskFinding(o words.Obstacle) Finding {
	return Finding{Result: Warning, Text: o.Cause(), Remedy: o.Next()}
}

func faultOf(err error) database.Fault {
	if known, is := errors.AsType[*database.Error](err); is {
		return known.Fault
	}
	return ""
}

func loginFailure(db database.Config, file string, err error) Finding {
	setup := "pharos databases setup " + db.Name
	switch fault := faultOf(err); {
	case errors.Is(err, fs.ErrNotExist):
		return failed(err, "install the file that "+setup+" writes for this node")
	case fault == database.InvalidDSN:
		return failed(err, fmt.Sprintf("correct %s, and make it readable for the user of the node only", file))
	case fault == database.Unreachable:
		return failed(err, fmt.Sprintf("run %s on its host, let the server listen on that address, and let this host through the firewalls", db.Engine.StartCommand))
	case fault == database.LoginRejected:
		return failed(err, fmt.Sprintf("correct the account in %s, or let the server accept it from this host", file))
	}
	return failed(err, fmt.Sprintf("let the server accept the account in %s from this host, with the privileges that %s shows", file, setup))
}

func monitor(ctx context.Context, db database.Config, l database.Login) ([]Finding, error) {
	server := database.NewServer(db.Engine, l)
	defer server.Close()
	state, err := server.Read(ctx)
	if state.Stopped != "" {
		return []Finding{failed("it does not replicate: "+state.Stop().String(), db.Engine.Resume(state))}, err
	}
	found := []Finding{passed("is a %s", state.Role)}
	if err != nil || len(db.Members) < 2 {
		return found, err
	}
	settings, err := server.Retention(ctx)
	return append(found, words.Each(settings, riskFinding)...), err
}

// sameLimits names each member that can't be the replica of another member. Any of them may become the primary.
func (d *doctor) sameLimits(ctx context.Context, db database.Config) (found []Finding) {
	members := slices.DeleteFunc(slices.Clone(db.Members), func(m database.Member) bool { return m.RestoreOnly })
	states := make([]database.State, len(members))
	ctx, cancel := context.WithTimeout(ctx, 2*d.Timeout) // the login, then the queries
	defer cancel()
	var reading supervise.WaitGroup
	for i, m := range members {
		reading.Go(ctx, func() {
			server := database.NewServer(db.Engine, m.Monitor)
			defer server.Close()
			states[i], _ = server.Read(ctx) // the test of its account has the error
		})
	}
	reading.Wait()
	for i, m := range members {
		for j, other := range members {
			if low := states[i].Limits.Below(states[j].Limits, other.Site); low != nil {
				found = append(found, riskFinding(*low).of("at "+string(m.Site)))
			}
		}
	}
	return found
}

// sameHosts names each member that lacks modules or access rules of another member. Any of them may become the primary.
func (d *doctor) sameHosts(ctx context.Context, db database.Config) (found []Finding) {
	hosts := make([]database.Host, len(db.Members))
	ctx, cancel := context.WithTimeout(ctx, 2*d.Timeout) // the login, then the queries
	defer cancel()
	var reading supervise.WaitGroup
	for i, m := range db.Members {
		reading.Go(ctx, func() {
			hosts[i], _ = database.ReadHost(ctx, db.Engine, m.Admin) // the test of its account has the error
		})
	}
	reading.Wait()
	for i, m := range db.Members {
		for j, other := range db.Members {
			for _, risk := range hosts[i].Lacks(hosts[j], other.Site) {
				found = append(found, riskFinding(risk).of("at "+string(m.Site)))
			}
		}
	}
	return found
}

// primary returns the index of the member that is the primary.
func (d *doctor) primary(ctx context.Context, db database.Config) (int, error) {
	logins := words.Each(db.Members, func(m database.Member) database.Login {
		if d.moves(db) && m.Admin.File != "" {
			return m.Admin
		}
		return m.Monitor
	})
	members := database.Observe(ctx, db.Engine, logins)
	primary, err := database.CurrentPrimary(members)
	return slices.Index(logins, primary.Login), err
}

func (d *doctor) onePrimary(ctx context.Context, db database.Config) Finding {
	i, err := d.primary(ctx, db)
	none, _ := errors.AsType[*database.NoPrimaryError](err)
	several, _ := errors.AsType[*database.AmbiguousError](err)
	switch {
	case err == nil:
		return passed("has its primary at %s", db.Members[i].Site)
	case several != nil && len(several.Primaries) > 1:
		return failed(err, "make all members but one replicas of that one")
	case none != nil && len(none.Failed) == 0:
		return failed(err, "promote a member, or "+db.Engine.OpenAdvice)
	}
	return notTested(fmt.Errorf("the primary is unknown: %w", err), "")
}
