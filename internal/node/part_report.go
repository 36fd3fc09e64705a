package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

const (
	reportInterval = time.Second     // between two checks for changes
	reportRefresh  = 5 * time.Second // between two reports without a change, in case a report was lost
)

// report is the state of a node for status and alarms on other nodes. Plans and the roles of databases also act on it.
type report struct {
	Format    int                        `json:"format"` // 1
	Version   string                     `json:"version"`
	Alarms    []policy.AlarmStatus       `json:"alarms,omitempty"`
	Conflicts []policy.ConflictStatus    `json:"conflicts,omitempty"`
	Parts     map[string]json.RawMessage `json:"parts,omitempty"` // sections by the name of the part

	Unreachable map[policy.SiteID]time.Time `json:"unreachable,omitempty"` // see summary.NodeReport
}

// reports holds the newest report of each other node.
type reports struct {
	mu     sync.Mutex
	nodes  []config.Node
	byNode map[policy.NodeID]received
}

type received struct {
	report
	at time.Time
}

// section is a part's section of another node's report.
type section[T any] struct {
	Node     policy.NodeID
	Received time.Time
	Value    T
}

// reportPart sends the report of this node whenever it changes.
func (n *Node) reportPart(b *builder) (part, error) {
	if !b.settings.Gossips() {
		return part{name: "report"}, nil
	}
	n.reports.setNodes(b.settings)
	return part{name: "report", run: n.sendReports, apply: infallible(n.reports.setNodes)}, nil
}

func (n *Node) sendReports(ctx context.Context) error {
	var last []byte
	var sent time.Time
	for tick := time.Tick(reportInterval); ; {
		next, err := json.Marshal(n.report(ctx))
		if err != nil {
			n.log.Error("the node report can't be encoded", "error", err)
		} else if !bytes.Equal(next, last) || time.Since(sent) >= reportRefresh {
			last, sent = next, time.Now()
			_ = n.loop.submit(ctx, func(now time.Time) { n.loop.apply(n.loop.SendReport(next, now)) }) // it fails only while the node stops
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		case <-n.reportNow:
		}
	}
}

func (n *Node) report(ctx context.Context) report {
	conflicts, _ := n.loop.queryState(ctx, func(s *decide.State, _ time.Time) []policy.ConflictStatus { return s.Conflicts() }) // none while the node stops
	r := report{Conflicts: conflicts, Format: 1, Version: n.opt.Version.Version, Alarms: n.ownAlarms(), Parts: map[string]json.RawMessage{}}
	r.Unreachable, _ = n.loop.queryState(ctx, (*decide.State).UnreachableSites) // likewise
	for _, p := range n.parts {
		if p.report == nil {
			continue
		}
		text, err := json.Marshal(p.report())
		if err != nil {
			n.log.Error("a section of the node report can't be encoded", "part", p.name, "error", err)
			continue
		}
		r.Parts[p.name] = text
	}
	return r
}

// receive keeps the newest reports. The loop calls it.
func (r *reports) receive(list []cluster.RawValue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range list {
		next := received{at: clock()}
		if policy.Value(v.Value).Decode(&next.report) == nil && next.Format == 1 { // others are from a later release
			r.keep(v.Node, next)
		}
	}
}

// setNodes changes the nodes and their roles, also for the reports that have arrived.
func (r *reports) setNodes(s *config.Settings) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.byNode
	r.nodes, r.byNode = s.Nodes, map[policy.NodeID]received{}
	for node, last := range before {
		r.keep(node, last)
	}
}

// keep stores the permitted part of a report, if its node is configured.
func (r *reports) keep(node policy.NodeID, from received) {
	if i := slices.IndexFunc(r.nodes, func(n config.Node) bool { return n.Name == node }); i >= 0 {
		from.report = from.permitted(r.nodes[i])
		r.byNode[node] = from
	}
}

// permitted returns a report without the statements for which its node has no role. Plans rely on
// the lag of databases and copies, and nodes leave measurements to each other.
func (r report) permitted(by config.Node) report {
	if by.Exposed {
		own := report{Format: r.Format, Version: r.Version, Alarms: exposedAlarms(r.Alarms)}
		sections := maps.Clone(r.Parts)
		// Both describe only its own answers: an exposed node never writes versions.
		maps.DeleteFunc(sections, func(name string, _ json.RawMessage) bool { return name != secondariesName && name != keysName })
		if len(sections) > 0 {
			own.Parts = sections
		}
		return own
	}
	roles := map[string]bool{
		"databases": by.Roles.Probe, hostsName: by.Roles.Probe, bgpName: by.Roles.BGP, "plan": by.Roles.Plan, "promotion": by.Roles.Plan, trialsName: by.Roles.Plan,
		"replicate": by.Roles.Replicate, "recovery-key": by.Roles.Replicate, surveysName: by.Libvirt != "", "restore": by.Roles.Replicate,
		"fence": by.Libvirt != "", foldersName: by.Roles.Replicate, sessionsName: by.Roles.BGP,
	}
	r.Parts = maps.Clone(r.Parts)
	maps.DeleteFunc(r.Parts, func(name string, _ json.RawMessage) bool {
		has, needed := roles[name]
		return needed && !has
	})
	return r
}

// Limits of the alarms of an exposed node.
const (
	maxExposedAlarms = 20
	maxExposedText   = 300 // characters
)

// exposedAlarms returns the alarms of an exposed node about itself. It can't replace the alarms of
// other nodes, and can't suggest commands to operators.
func exposedAlarms(list []policy.AlarmStatus) []policy.AlarmStatus {
	text := func(s string) string { return fmt.Sprintf("%.*s", maxExposedText, policy.Printable(s)) }
	var own []policy.AlarmStatus
	for _, a := range list {
		if a.Shared || a.Code == policy.AlarmMessagesRejected || len(own) == maxExposedAlarms {
			continue
		}
		own = append(own, policy.AlarmStatus{
			Code: policy.AlarmCode(text(string(a.Code))), Severity: a.Severity, Cause: fmt.Sprintf("%.80s", text(a.Cause)), Since: a.Since,
			Fault: a.Map(text), Command: "pharos status",
		})
	}
	return own
}

// all returns the newest report of each other node.
func (r *reports) all() map[policy.NodeID]received {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.byNode)
}

// sections returns the sections of the named part from the reports of all other nodes, by name. Received is
// their age: the node may be unreachable now.
func (r *reports) sections[T any](part string) []section[T] {
	var list []section[T]
	for node, from := range r.all() {
		s := section[T]{Node: node, Received: from.at}
		if text, there := from.Parts[part]; there && policy.Value(text).Decode(&s.Value) == nil {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b section[T]) int { return cmp.Compare(a.Node, b.Node) })
	return list
}
