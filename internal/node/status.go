package node

import (
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// nodeState is the state of the node at a moment, except its decision.
type nodeState struct {
	running         *deployment
	revision        *policy.Revision // never nil once New has returned
	ready           bool             // DNS and the API are open
	waitingForPeers bool             // the node does not answer steered names yet
	stopping        bool
	confirmBy       time.Time
	failure         *api.ReloadFailure
	rolledBack      time.Time // time when an unconfirmed configuration was rolled back; zero if the file on disk is in use

	signing signingTimes
}

func (n *Node) state() nodeState {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current
}

func (n *Node) updateState(f func(s *nodeState)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f(&n.current)
}

// Version implements api.Backend.
func (n *Node) Version() api.Version { return n.opt.Version }

// Ready reports whether the node is ready. A zone that can't be loaded does not change that: a
// load balancer would take the other zones out of service too.
func (n *Node) Ready() api.Readiness {
	s := n.state()
	switch {
	case s.stopping:
		return api.Readiness{Why: "stopping"}
	case !s.ready:
		return api.Readiness{Why: "starting"}
	case s.waitingForPeers:
		return api.Readiness{Why: "waiting for peers: steered names are not answered yet; see pharos status"}
	}
	return api.Readiness{Ready: true}
}

// Status implements api.Backend.
func (n *Node) Status(ctx context.Context) (api.Status, error) {
	status, err := n.summarize(ctx)
	if err != nil {
		return api.Status{}, err
	}
	status.Node = n.nodeStatus()
	for _, p := range n.parts {
		if p.status != nil {
			p.status(&status)
		}
	}
	n.notifier.Offer(status.Summary, status.Decision)
	return status, nil
}

func (n *Node) decision(ctx context.Context) (policy.Status, error) {
	return n.loop.queryState(ctx, (*decide.State).Status)
}

func (n *Node) nodeStatus() api.NodeStatus {
	s := n.state()
	set := s.running.settings
	mode := "serve"
	if set.Observe {
		mode = "observe"
	}
	return api.NodeStatus{
		Name: string(set.Node.Name), Site: string(set.Node.Site), Mode: mode, Roles: set.Node.Roles.Names(),
		PID: os.Getpid(), Started: n.started, Now: clock(),
		Config: set.Path, Loaded: s.running.loaded, DataDir: set.DataDir,
		Readiness: n.Ready(), Listen: n.Addrs(), ConfirmBy: s.confirmBy, LastReload: s.failure,
		Revision: revisionStatus(s.revision),
	}
}

func revisionStatus(r *policy.Revision) api.RevisionStatus {
	return api.RevisionStatus{Number: r.Number, Digest: hex.EncodeToString(r.Digest[:]), Made: r.Made}
}

// Explain implements api.Backend.
func (n *Node) Explain(ctx context.Context, q policy.Query) (policy.Explanation, error) {
	alias := ""
	if name := n.state().followAliases(q.Name); name != "" {
		alias, q.Name = q.Name, name
	}
	var unknown error
	e, err := n.loop.queryState(ctx, func(s *decide.State, now time.Time) (e policy.Explanation) {
		e, unknown = s.Explain(q, now)
		return e
	})
	if unknown != nil {
		err = api.ErrNotFound.Errorf("%w", unknown)
	}
	if err != nil {
		return policy.Explanation{}, err
	}
	e.Alias, e.Routes = alias, n.routesTo(e.Endpoints)
	return e, nil
}

// Summary implements api.Backend.
func (n *Node) Summary(ctx context.Context) (summary.Summary, error) {
	status, err := n.summarize(ctx)
	return status.Summary, err
}

// summarize combines the decision of this node with the open runs, and with the faults and conflicts
// that other nodes report.
func (n *Node) summarize(ctx context.Context) (api.Status, error) {
	decision, err := n.decision(ctx)
	if err != nil {
		return api.Status{}, err
	}
	runs, _ := n.plans.Runs(ctx) // fails only while the node stops
	databases := n.databaseStates(ctx, runs)
	own := summary.NodeReport{
		Node: decision.Node, Version: n.opt.Version.Version, Faults: withoutFalseStops(n.ownAlarms(), decision.Members), FailingOver: n.failingOver(),
		Databases: databases, Runs: api.ActiveRuns(runs, decision.Now),
	}
	datasets := n.newestReplication(n.replicator.Status())
	own.Datasets, own.Copies = words.Each(replication.Followed(datasets), replication.Following.Fact), copiesOf(n.databases(), datasets, n.state().running.settings.Plans.Plans)
	runs = slices.DeleteFunc(runs, func(r plan.Run) bool { return r.State.Final() })
	plan.MarkBlocked(decision.Services, runs)
	reports := []summary.NodeReport{own}
	for node, r := range n.reports.all() {
		report := summary.NodeReport{Node: node, Version: r.Version, Unreachable: r.Unreachable}
		if slices.ContainsFunc(decision.Members, func(m policy.MemberStatus) bool { return m.Node == node && m.Reachable }) {
			report.Faults = r.Alarms // those of an unreachable node are unknown
		}
		reports = append(reports, report)
		for _, c := range r.Conflicts {
			if !slices.ContainsFunc(decision.Conflicts, func(o policy.ConflictStatus) bool { return o.Kind == c.Kind && o.Key == c.Key && o.Loser == c.Loser }) {
				decision.Conflicts = append(decision.Conflicts, c)
			}
		}
	}
	return api.Status{Summary: summary.New(decision, reports), Decision: decision, Runs: runs, Reports: reports}, nil
}

// filesAt returns the copies of the files that a run of a plan would use at a site.
func filesAt(site policy.SiteID, p plan.Plan, datasets []replication.Status) (list []summary.Copy) {
	for i, d := range slices.Concat(p.Datasets, p.Restorable) {
		c, copied := summary.Copy{Name: d.Name, Services: p.Services, Site: site}, false
		for _, s := range datasets {
			usable := i >= len(p.Datasets) || s.Target == d.StoreAt(string(site)) // a backup is read from any store
			if s.Dataset != d.Name || !usable {
				continue
			}
			copied = true
			if s.CompleteTo.After(c.CompleteTo) {
				c.CompleteTo = s.CompleteTo
			}
		}
		if d.DatabaseName() == "" && (copied || site == p.To) { // another site can be the source, or have no store
			list = append(list, c)
		}
	}
	return list
}

// copiesOf returns the copies of the data that services need.
func copiesOf(databases []lag.Status, datasets []replication.Status, plans []plan.Plan) (list []summary.Copy) {
	for _, d := range databases {
		for _, m := range d.Members {
			if m.Role != database.Primary {
				list = append(list, summary.Copy{Name: d.Database, Site: policy.SiteID(m.Site), CompleteTo: m.CompleteTo})
			}
		}
	}
	for _, p := range plans {
		if p.InPlace() {
			continue
		}
		for _, site := range append(slices.Clone(p.From), p.To) {
			list = append(list, filesAt(site, p, datasets)...)
		}
	}
	return list
}

// ownAlarms returns the alarms of the node's parts.
func (n *Node) ownAlarms() []policy.AlarmStatus {
	all := []policy.AlarmStatus{}
	for _, p := range n.parts {
		if p.alarms != nil {
			all = append(all, p.alarms()...)
		}
	}
	for i := range all {
		a := &all[i]
		a.Fault = a.Fault.Map(firstLine)
	}
	return all
}

// withoutFalseStops removes the alarms about stopped runs whose owners are up behind a failed
// link. Such a run goes on, and its owner reports its faults.
func withoutFalseStops(alarms []policy.AlarmStatus, members []policy.MemberStatus) []policy.AlarmStatus {
	cutOff := map[policy.NodeID]bool{}
	for _, a := range alarms {
		for _, m := range members {
			cutOff[m.Node] = cutOff[m.Node] || a.Code == policy.AlarmLinkDown && a.Site == m.Site
		}
	}
	return slices.DeleteFunc(alarms, func(a policy.AlarmStatus) bool { return a.Code == policy.AlarmRunAbandoned && cutOff[a.Peer] })
}

// firstLine returns the first line of a text and the number of the others, because an alarm is one
// sentence, also in chats and syslog. 'pharos zone list' shows all faults of a zone.
func firstLine(text string) string {
	if strings.Contains(text, ":\n\t") { // pgx puts the reason into the next lines
		return words.OneLine(text)
	}
	first, rest, more := strings.Cut(text, "\n")
	if !more {
		return text
	}
	return fmt.Sprintf("%s (and %d more)", first, 1+strings.Count(rest, "\n"))
}
