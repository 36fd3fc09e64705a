package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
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

// report is the state of a node for status and alarms on other nodes. It never affects a decision.
type report struct {
	Format    int                        `json:"format"` // 1
	Version   string                     `json:"version"`
	Alarms    []policy.AlarmStatus       `json:"alarms,omitempty"`
	Conflicts []policy.ConflictStatus    `json:"conflicts,omitempty"`
	Parts     map[string]json.RawMessage `json:"parts,omitempty"` // sections by the name of the part
}

// reports holds the newest report of each other node.
type reports struct {
	mu     sync.Mutex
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
	return part{name: "report", run: n.sendReports, apply: infallible(n.reports.removeOthers)}, nil
}

func (n *Node) sendReports(ctx context.Context) error {
	var last []byte
	var sent time.Time
	return every(ctx, reportInterval, func() {
		next, err := json.Marshal(n.report(ctx))
		if err != nil {
			n.log.Error("the node report can't be encoded", "error", err)
		} else if !bytes.Equal(next, last) || time.Since(sent) >= reportRefresh {
			last, sent = next, time.Now()
			_ = n.loop.submit(ctx, func(now time.Time) { n.loop.apply(n.loop.SendReport(next, now)) }) // it fails only while the node stops
		}
	})
}

func (n *Node) report(ctx context.Context) report {
	conflicts, _ := queryState(ctx, n.loop, func(s *decide.State, _ time.Time) []policy.ConflictStatus { return s.Conflicts() }) // none while the node stops
	r := report{Conflicts: conflicts, Format: 1, Version: n.opt.Version.Version, Alarms: n.ownAlarms(), Parts: map[string]json.RawMessage{}}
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
		if json.Unmarshal(v.Value, &next.report) != nil || next.Format != 1 {
			continue // from a later release
		}
		if r.byNode == nil {
			r.byNode = map[policy.NodeID]received{}
		}
		r.byNode[v.Node] = next
	}
}

// removeOthers removes the reports of nodes that are no longer configured.
func (r *reports) removeOthers(s *config.Settings) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byNode, func(node policy.NodeID, _ received) bool {
		return !slices.ContainsFunc(s.Nodes, func(n config.Node) bool { return n.Name == node })
	})
}

// all returns the newest report of each other node.
func (r *reports) all() map[policy.NodeID]received {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.byNode)
}

// sections returns the sections of the named part from the reports of all other nodes, by name. Received is
// their age: the node may be unreachable now.
func sections[T any](r *reports, part string) []section[T] {
	var list []section[T]
	for node, from := range r.all() {
		s := section[T]{Node: node, Received: from.at}
		if text, there := from.Parts[part]; there && json.Unmarshal(text, &s.Value) == nil {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b section[T]) int { return cmp.Compare(a.Node, b.Node) })
	return list
}
