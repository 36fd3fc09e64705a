package node

import (
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/clockguard"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

func (n *Node) loopPart(b *builder) (part, error) {
	out := outputs{
		serve: n.serve, probe: n.probes.setWanted, alert: n.findings.add, reports: n.reports.receive, syslog: n.auditSyslog, waiting: n.setWaiting,
		changed: n.wakePublisher,
		send:    func(list []cluster.Packet) { n.gossip.send(list) },
		block: func(sites []policy.SiteID) {
			n.probes.setBlocked(sites)
			n.links.setBlocked(sites)
			n.gossip.block(sites)
		},
		setMembers: func(k *cluster.Keyring, m map[policy.NodeID]cluster.Member) { n.gossip.setMembers(k, m) },
	}
	var err error
	n.loop, err = newLoop(b.first, b.stored, n.identity.key, n.disk, out, n.log, b.reg)
	if err != nil {
		return part{}, err
	}
	n.findings.setKeys(b.settings.Nodes)
	return part{
		name: "loop", run: n.loop.Run, alarms: n.findings.alarms, metrics: n.decisionMetrics,
		apply: infallible(func(s *config.Settings) { n.findings.setKeys(s.Nodes) }),
	}, nil
}

// findings are problems of other nodes that the exchange of entries detected.
type findings struct {
	mu      sync.Mutex
	byCause map[string]finding // by the cause of the alarm
	keys    map[policy.NodeID]string
}

type finding struct {
	cluster.Note
	since time.Time // first time with this text
	last  time.Time
}

// rejectionEnd is the time after the last rejected message of a node from which its key counts as correct again. Nodes
// exchange entries every few seconds.
const rejectionEnd = 2 * time.Minute

// ended reports whether a finding that describes a passing state was last made too long ago.
func (f finding) ended() bool {
	age := since(f.last)
	rejectionEnded := repeats(f.Note) && age > rejectionEnd
	skewEnded := f.Kind == cluster.NoteSkew && age > clockguard.Hold
	return rejectionEnded || skewEnded
}

// maxFindings limits the findings about unknown nodes, whose names a peer can invent.
const maxFindings = 100

// causeOf returns the cause of the alarm for a finding about a node.
func causeOf(note cluster.Note) string {
	kind := string(note.Kind)
	if note.Kind == cluster.NoteRefused && !rejectsMessage(note) {
		kind = "left-out"
	}
	if note.Kind == noteSetAside { // the acknowledgment of a conflict does not end with its alarm
		return "conflict/" + kind + "/" + string(note.Node)
	}
	return "entries/" + kind + "/" + string(note.Node)
}

// add records a finding. An acknowledged alarm is raised again only if the text differs.
func (f *findings) add(note cluster.Note) {
	cause := causeOf(note)
	f.mu.Lock()
	defer f.mu.Unlock()
	now := clock()
	next := finding{note, now, now}
	old, known := f.byCause[cause]
	if !known && note.Kind == cluster.NoteParked && len(f.byCause) >= maxFindings {
		return
	}
	if old.Text() == note.Text() || repeats(old.Note) && repeats(note) {
		next = finding{old.Note, old.since, now}
	}
	if f.byCause == nil {
		f.byCause = map[string]finding{}
	}
	f.byCause[cause] = next
}

// setKeys changes the public keys of the nodes. Messages that were rejected because of an earlier key are no longer a problem.
func (f *findings) setKeys(nodes []config.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	keys := map[policy.NodeID]string{}
	for _, n := range nodes {
		keys[n.Name] = string(n.PublicKey)
		if keys[n.Name] != f.keys[n.Name] {
			delete(f.byCause, causeOf(cluster.Note{Kind: cluster.NoteRefused, Node: n.Name, From: n.Name}))
		}
	}
	f.keys = keys
}

func (f *findings) alarms() []policy.AlarmStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []policy.AlarmStatus
	for cause, found := range f.byCause {
		if found.ended() {
			continue
		}
		a := policy.AlarmStatus{
			Code: policy.AlarmEntriesInvalid, Severity: policy.Warning, Cause: cause, Shared: true, Peer: found.Node, Since: found.since,
			Title: found.Title, Reason: found.Detail,
			Command: "pharos audit verify",
		}
		if rejectsMessage(found.Note) {
			a.Code = policy.AlarmMessagesRejected
		}
		if found.Kind == cluster.NoteDenied {
			a.Code, a.Command = policy.AlarmEntriesDenied, "pharos cluster status"
			a.Remedy = "if its roles have changed, reload on every node. Otherwise its key may be stolen: remove it from the configuration"
		}
		if found.Kind == noteSetAside {
			a.Code, a.Command = policy.AlarmOrderConflict, "pharos audit list"
			a.Remedy = "give the order again if it is still needed"
		}
		all = append(all, a)
	}
	return all
}

// repeats reports whether the replica repeats a note as long as its cause lasts.
func repeats(n cluster.Note) bool { return rejectsMessage(n) || n.Kind == cluster.NoteDenied }

// rejectsMessage reports whether a message of a running node was rejected, in contrast to an entry on the disk.
func rejectsMessage(n cluster.Note) bool { return n.Kind == cluster.NoteRefused && n.From != "" }

// skewed returns the nodes whose entries have timestamps ahead of this node's clock.
func (f *findings) skewed() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var nodes []string
	for _, found := range f.byCause {
		if found.Kind == cluster.NoteSkew && !found.ended() {
			nodes = append(nodes, string(found.Node))
		}
	}
	slices.Sort(nodes)
	return nodes
}
