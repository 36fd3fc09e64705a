package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/recovery/dblog"
	"github.com/scloudstack/pharos/replication"
)

// account is a login that this node needs, and its test.
type account struct {
	purpose database.Purpose
	login   database.Login
	test    func(context.Context, database.Config, database.Login) ([]Finding, error)
}

func (d *doctor) databases() {
	for _, db := range d.Settings.Databases.Databases {
		for _, m := range db.Members {
			d.startAll(fmt.Sprintf("%s at %s", db.Name, m.Site), func(ctx context.Context) []Finding { return d.member(ctx, db, m) })
		}
		if d.Settings.Node.Roles.Probe || d.moves(db) {
			d.start(db.Name, func(ctx context.Context) Finding { return d.onePrimary(ctx, db) })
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

func (d *doctor) accounts(db database.Config, m database.Member) (list []account) {
	if d.Settings.Node.Roles.Probe {
		list = append(list, account{database.Monitor, m.Monitor, monitor})
	}
	if d.moves(db) {
		paired := db.Failover != nil && db.Failover.Other(m.Site) != ""
		list = append(list, account{database.Admin, m.Admin, func(ctx context.Context, db database.Config, l database.Login) ([]Finding, error) {
			return administer(ctx, db, l, paired)
		}})
	}
	backsUp := func(ds replication.Dataset) bool {
		return ds.Points != nil && ds.Points.Database != nil && ds.Points.Database.Name == db.Name && d.copies(ds)
	}
	if slices.ContainsFunc(d.datasets(), backsUp) {
		list = append(list, account{database.Backup, m.Backup, backup})
	}
	return slices.DeleteFunc(list, func(a account) bool { return a.login.File == "" })
}

// member tests the accounts at a server. An unreachable server is one failure.
func (d *doctor) member(ctx context.Context, db database.Config, m database.Member) (all []Finding) {
	for _, a := range d.accounts(db, m) {
		asking, cancel := d.request(ctx)
		found, err := a.test(asking, db, a.login)
		cancel()
		if err != nil {
			found = []Finding{loginFailure(db, a, err)}
		}
		if faultOf(err) == database.Unreachable {
			return append(all, found...)
		}
		for _, f := range found {
			all = append(all, f.of(fmt.Sprintf("(%s)", a.purpose)))
		}
	}
	return all
}

func faultOf(err error) database.Fault {
	if known, is := errors.AsType[*database.Error](err); is {
		return known.Fault
	}
	return ""
}

func loginFailure(db database.Config, a account, err error) Finding {
	setup := "pharos databases setup " + db.Name
	switch fault := faultOf(err); {
	case errors.Is(err, fs.ErrNotExist) && a.purpose == database.Monitor: // other nodes may measure it
		return Finding{Result: Warning, Text: "this node does not measure the lag: " + oneLine(err), Remedy: "install the file that " + setup + " writes"}
	case errors.Is(err, fs.ErrNotExist):
		return failed(err, "install the file that "+setup+" writes for this node")
	case fault == database.InvalidDSN:
		return failed(err, fmt.Sprintf("correct %s, and make it readable for the user of the node only", a.login.File))
	case fault == database.Unreachable:
		return failed(err, fmt.Sprintf("run %s on its host, let the server listen on that address, and let this host through the firewalls", db.Engine.StartCommand))
	case fault == database.LoginRejected:
		return failed(err, fmt.Sprintf("correct the account in %s, or let the server accept it from this host", a.login.File))
	}
	return failed(err, fmt.Sprintf("let the server accept the account in %s from this host, with the privileges that %s shows", a.login.File, setup))
}

func monitor(ctx context.Context, db database.Config, l database.Login) ([]Finding, error) {
	server := database.NewServer(db.Engine, l)
	defer server.Close()
	state, err := server.Read(ctx)
	if state.Stopped != "" {
		return []Finding{failed("it does not replicate: "+state.Stopped, db.Engine.ResumeAdvice)}, err
	}
	return []Finding{passed("is a %s", state.Role)}, err
}

// administer lists the obstacles for which runs and automatic failovers look.
func administer(ctx context.Context, db database.Config, l database.Login, paired bool) ([]Finding, error) {
	control, err := database.Connect(ctx, db.Engine, l)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	condition, err := control.Inspect(ctx)
	obstacles := words.Each(condition.Obstacles, words.Obstacle.String)
	if err == nil && paired {
		var pair database.PairState
		pair, err = control.Pair(ctx)
		obstacles = append(obstacles, pair.Obstacles...)
	}
	if len(obstacles) == 0 {
		return []Finding{passed("has the privileges and settings for a change of the primary")}, err
	}
	slices.Sort(obstacles)
	return words.Each(slices.Compact(obstacles), obstacle), err
}

// obstacle returns the failure for the text of a words.Obstacle, which ends with its next step.
func obstacle(text string) Finding {
	i := strings.Index(text, ": run ")
	if i < 0 {
		i = strings.LastIndex(text, ": ")
	}
	if i > 0 {
		return failed(text[:i], text[i+2:])
	}
	return failed(text, "remove the cause, and repeat the test")
}

func backup(ctx context.Context, db database.Config, l database.Login) ([]Finding, error) {
	dsn, err := db.Engine.DSN(l)
	if err != nil {
		return nil, err
	}
	server, err := dblog.New(db.Engine, dblog.Options{DSN: dsn, Dataset: "doctor"})
	if err != nil {
		return nil, err
	}
	found := []Finding{}
	for _, program := range server.Programs() {
		if f := installed(program); f.Result != OK {
			found = append(found, f)
		}
	}
	if len(found) > 0 {
		return found, nil
	}
	return []Finding{passed("can read the transaction log")}, server.Check(ctx)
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
	return notTested("the primary is unknown while members do not answer", "")
}
