package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/lag"
)

// databaseReport is the section of the node report about databases.
type databaseReport struct {
	Files     int          `json:"files"` // number of DSN files on the node
	Databases []lag.Status `json:"databases"`
}

// databasesPart measures the replication lag of databases, if this node has the role probe. Nodes without it only show
// the measurements of the others.
func (n *Node) databasesPart(b *builder) (part, error) {
	prober := lag.New(b.settings.Databases, n.log.With("part", "databases"))
	n.lag = prober
	b.reg.MustRegister(prober)
	p := part{
		name:   "databases",
		apply:  infallible(func(s *config.Settings) { prober.Reconfigure(s.Databases) }),
		status: func(s *api.Status) { s.Databases = n.databases() },
	}
	if b.settings.Node.Roles.Probe {
		p.run = func(ctx context.Context) error { return n.measureDatabases(ctx, prober) }
		p.report = func() any { return databaseReport{prober.Files(), prober.Status()} }
		watch := databaseWatch{problems: map[string]replicaProblem{}}
		p.alarms = func() []policy.AlarmStatus {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			return watch.alarms(ctx, n.databases(), clock(), n.plans)
		}
	}
	return p, nil
}

// databases returns the state of the configured databases from the measurements of all nodes.
func (n *Node) databases() []lag.Status {
	reports := []lag.Report{{Databases: n.lag.Status()}}
	for _, s := range sections[databaseReport](&n.reports, "databases") {
		reports = append(reports, lag.Report{Databases: s.Value.Databases, Received: s.Received})
	}
	return lag.Merge(n.state().running.settings.Databases, clock(), reports...)
}

// measureDatabases runs the prober. Of the nodes of a site, the one with the most DSN files measures.
func (n *Node) measureDatabases(ctx context.Context, prober *lag.Prober) error {
	done := make(chan error)
	go func() { done <- prober.Run(ctx) }()
	tick := time.Tick(time.Second)
	for {
		select {
		case err := <-done:
			return err
		case <-tick:
			prober.SetStandby(n.otherMeasures(prober.Files()))
		}
	}
}

// otherMeasures reports whether another node of this site has more DSN files than this one, or as many and an earlier
// name.
func (n *Node) otherMeasures(files int) bool {
	settings := n.state().running.settings
	return slices.ContainsFunc(sections[databaseReport](&n.reports, "databases"), func(s section[databaseReport]) bool {
		sameSite := slices.ContainsFunc(settings.Nodes, func(m config.Node) bool { return m.Name == s.Node && m.Site == settings.Node.Site })
		return sameSite && clock().Sub(s.Received) < lag.MaxReportAge &&
			(s.Value.Files > files || s.Value.Files == files && s.Node < settings.Node.Name)
	})
}

const (
	// problemPause is the time without a problem of a replica after which the problem has ended. After a shorter pause, it
	// continues: each new start would send a notification and end an acknowledgment.
	problemPause = time.Minute
	// stoppedAlarmAfter is longer than the default pause of a replica between two attempts to connect, which is up to 60 s.
	stoppedAlarmAfter = 2 * time.Minute
)

// replicaProblem is a problem of a replica that may end and return.
type replicaProblem struct {
	since, last time.Time // first and last time at which it was there
	text        string
}

// databaseWatch finds the alarms of databases.
type databaseWatch struct {
	mu       sync.Mutex
	problems map[string]replicaProblem // by the subject of the alarm
}

// alarms returns the alarms of all databases. All nodes that measure raise the same ones.
func (w *databaseWatch) alarms(ctx context.Context, all []lag.Status, now time.Time, plans *plan.Runner) []policy.AlarmStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	var alarms []policy.AlarmStatus
	for _, s := range all {
		add := func(code policy.AlarmCode, subject string, since time.Time, title, separator, detail string) {
			alarms = append(alarms, policy.AlarmStatus{
				Code: code, Severity: policy.Warning, Cause: "database/" + s.Database + "/" + subject, Shared: true,
				Title: "database " + s.Database + ": " + title, Separator: separator, Detail: detail,
				Since: since, Command: "pharos databases " + s.Database,
			})
		}
		if p := s.Primaries(); len(p) > 1 {
			add(policy.AlarmSeveralPrimaries, "primaries", time.Time{}, "the servers in "+strings.Join(p, " and ")+" are all primaries", ", ", "so their data diverges"+plans.Promoted(ctx, s.Database, p))
		}
		rpo := s.RPO
		primaryFailed := slices.ContainsFunc(s.Members, func(m lag.Member) bool { return m.Role == database.Primary && !m.Known() })
		for _, m := range s.Members {
			if p := w.stopped(ctx, s, m, now, plans); p.text != "" {
				add(policy.AlarmReplicaStopped, "replication/"+m.Site, p.since, "replication to "+m.Site+" is stopped", "", p.text)
			}
			missed := w.missed(s, m, now)
			late := rpo > 0 && !m.Known() && !m.Since.IsZero() && now.Sub(m.Since) > rpo
			switch {
			case !m.Unconfirmed.IsZero() && s.SyncBlocksWrites:
				add(policy.AlarmNotSynchronous, "sync", m.Unconfirmed, "too few synchronous replicas confirm the commits of "+m.Site, ", ", "so its writes hang")
			case !m.Unconfirmed.IsZero():
				add(policy.AlarmNotSynchronous, "sync", m.Unconfirmed, "replication from "+m.Site+" fell back to asynchronous", ", ", "so a failover can lose confirmed commits")
			case late && m.Role == database.Primary:
				add(policy.AlarmPrimaryUnknown, "primary", m.Since, "the primary in "+m.Site+" is unknown", " ", fmt.Sprintf("(%s), and so is the lag of its replicas", m.Reason))
			case late && !primaryFailed:
				add(policy.AlarmLagUnknown, m.Site, m.Since, "the lag of "+m.Site+" is unknown", "", string(m.Reason))
			case missed.text != "":
				add(policy.AlarmRPOMissed, m.Site, missed.since, "a failover to "+m.Site+" would lose", " ", "the changes of "+missed.text)
				alarms[len(alarms)-1].Stage = 1 // worse than an unknown lag
			}
		}
	}
	return alarms
}

// missed returns the problem of a replica whose lag exceeds the RPO. Its text is empty if there is none.
func (w *databaseWatch) missed(s lag.Status, m lag.Member, now time.Time) replicaProblem {
	text, since := "", now
	if s.Missed(m) {
		rpo, lost := s.RPO, *m.Received
		text, since = fmt.Sprintf("%v, the RPO is %v", words.Lag(lost), api.Duration(rpo)), now.Add(rpo-lost)
	}
	return w.observe(s.Database+"/"+m.Site, text, since, now)
}

// stopped returns the problem of a replica that has not received or applied changes for some time. Its text is empty if
// there is none.
func (w *databaseWatch) stopped(ctx context.Context, s lag.Status, m lag.Member, now time.Time, plans *plan.Runner) replicaProblem {
	subject := s.Database + "/replication/" + m.Site
	p := w.observe(subject, m.Stopped, now, now)
	if p.last.Sub(p.since) >= stoppedAlarmAfter {
		return p
	}
	// Without a primary, no replica is connected. A run of a plan can take hours to rebuild one.
	if m.Stopped != "" && (len(s.Primaries()) == 0 || plans.Moves(ctx, s.Database)) {
		delete(w.problems, subject)
	}
	return replicaProblem{}
}

// observe records whether a replica has a problem now: text is empty if not. It returns the problem until it has ended.
// since is the start of a new problem.
func (w *databaseWatch) observe(subject, text string, since, now time.Time) replicaProblem {
	p := w.problems[subject]
	if now.Sub(p.last) >= problemPause {
		p = replicaProblem{since: since}
	}
	if text != "" {
		p.last, p.text = now, text
		w.problems[subject] = p
	} else if p.text != "" {
		p.text += " (last seen less than a minute ago)"
	}
	return p
}
