package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// auditInterval is the time between two checks for changes of flapping targets that were combined
// into one record.
const auditInterval = time.Second

// auditDelay is how long a record waits for others, so that they share one write.
const auditDelay = 100 * time.Millisecond

func (l *loop) openAudit(chain string) error {
	settings := l.deployed.settings
	clock := &cluster.Clock{Node: settings.Node.Name}
	var err error
	l.audit, err = cluster.NewAudit(cluster.AuditConfig{
		Chain: chain, Clock: clock, Records: settings.Audit.Most, Age: settings.Audit.Keep, ClockTrusted: l.Clock.Trusted,
	}, l.stored(policy.KindAudit))
	return err
}

// record adds records to the node's audit chain.
func (l *loop) record(list ...cluster.Record) {
	now := clock()
	var entries []policy.Entry
	for _, r := range list {
		entries = append(entries, l.audit.Add(r, now)...)
	}
	l.writeAudit(entries)
}

// record adds records of reloads and zone loads, which concern only this node.
func (n *Node) record(ctx context.Context, list ...cluster.Record) {
	_ = n.loop.submit(context.WithoutCancel(ctx), func(time.Time) { n.loop.record(list...) }) // fails only while the node stops
}

// deployRecords returns the audit records of a new configuration, if the settings changed, and of
// new zones. names are the answers that the configuration changed.
func deployRecords(author, why string, before, next *deployment, names []policy.PreviewName) []cluster.Record {
	var list []cluster.Record
	if next.settings != before.settings {
		r := cluster.Record{Who: author, What: "configuration", Subject: next.settings.Path, Why: why}
		r.Before, r.After = changedAnswers(names)
		list = append(list, r)
	}
	var subject, from, to []string
	for i := range next.zones {
		z := &next.zones[i]
		was := before.zone(z.Spec.Name)
		if was == nil {
			was = &zoneState{}
		}
		sameContent := z.Zone != nil && was.Zone != nil && z.Zone.Digest() == was.Zone.Digest()
		if z.Zone == was.Zone || sameContent {
			continue
		}
		subject = append(subject, z.Spec.Name)
		from, to = append(from, was.content()), append(to, z.content())
	}
	if len(subject) > 0 {
		list = append(list, cluster.Record{
			Who: author, What: "zone", Subject: strings.Join(subject, ", "), Before: strings.Join(from, "; "), After: strings.Join(to, "; "), Why: why,
		})
	}
	return list
}

// writeAudit queues records for the next write. They are sent to peers once they are on disk, so
// that after a crash no peer has more of a node's chain than the node itself.
func (l *loop) writeAudit(entries []policy.Entry) {
	if len(entries) == 0 {
		return
	}
	l.syslog(entries)
	if len(l.unwritten) == 0 {
		l.flush = time.After(auditDelay)
	}
	l.unwritten = append(l.unwritten, entries...)
}

// flushAudit writes the queued records. recorded, if not nil, is signaled once they are on disk or
// the disk rejected them; in that case the disk tries again later.
func (l *loop) flushAudit(recorded chan struct{}) {
	l.flush = nil
	sealed, err := l.Replica.Seal(l.unwritten)
	l.unwritten = nil
	if err != nil {
		l.log.Error("can't sign the audit records", "error", err)
		return
	}
	l.disk.Store(sealed, func(err error) {
		if err != nil { // peers get the records anyway
			l.disk.Keep(sealed, nil, nil)
		}
		_ = l.submit(context.Background(), func(now time.Time) { l.apply(l.Publish(sealed, now)) }) // fails only while the node stops; the records are on disk
		if recorded != nil {
			signal(recorded)
		}
	})
}

// saveUnwritten passes the queued records to the disk when the node stops. Peers get them after
// the next start.
func (l *loop) saveUnwritten() {
	sealed, err := l.Replica.Seal(l.unwritten)
	if err != nil {
		l.log.Error("can't sign the audit records", "error", err)
		return
	}
	l.disk.Keep(sealed, nil, nil)
}

// checkChain detects that this node's data folder was restored from an older copy: peers have
// records of its chain that it does not have. It then starts a new chain.
func (l *loop) checkChain(list []policy.Entry) {
	for _, e := range list {
		if !l.audit.SetBack(e) {
			continue
		}
		chain := cluster.NewChain(l.deployed.settings.Node.Name)
		l.log.Error("the data folder is older than this node's audit records on its peers", "record", e.Key, "chain", chain)
		l.alert(cluster.Note{
			Kind: cluster.NoteFork, Node: e.Stamp.Node, Key: e.EntryKey(),
			Title: "this node's data folder is older than its audit records on its peers", Detail: "it was restored from a copy",
		})
		l.disk.Mark(disk.Marks{Chain: chain})
		l.writeAudit(l.audit.Restart(chain, "peers have "+e.Key+", which is missing here", clock()))
		return
	}
}

// auditKinds are the kinds of audit records: those of decide.Change, of orders and loads, and of
// the audit itself.
var auditKinds = []string{
	"alarm", "audit chain", "audit retention", "configuration", "drain", notify.AuditKind, "node", "order", "order set aside", "override", "plan", "replication", "route", "service", "target", "vote", "zone",
}

// checkAuditQuery rejects an unknown kind or node, because an empty list would look as if nothing
// had happened. All kinds and nodes on record count as known.
func checkAuditQuery(all []cluster.Listed, nodes []config.Node, q api.AuditQuery) error {
	kinds := slices.Clone(auditKinds)
	names := words.Each(nodes, func(n config.Node) string { return string(n.Name) })
	for _, r := range all {
		node, _, _ := strings.Cut(r.Chain, "/")
		kinds, names = append(kinds, r.What), append(names, node)
	}
	for _, filter := range []struct {
		name, value string
		known       []string
	}{{"kind", q.Kind, kinds}, {"node", string(q.Node), names}} {
		if filter.value == "" || slices.Contains(filter.known, filter.value) {
			continue
		}
		slices.Sort(filter.known)
		return api.ErrInvalid.Errorf("no %s %q in the audit: expected one of %s", filter.name, filter.value,
			strings.Join(slices.Compact(filter.known), ", "))
	}
	return nil
}

// auditPage returns the newest records that match the query.
func auditPage(all []cluster.Listed, q api.AuditQuery) api.AuditPage {
	page := api.AuditPage{Records: []api.AuditRecord{}}
	for _, r := range slices.Backward(all) {
		node, _, _ := strings.Cut(r.Chain, "/")
		otherNode := q.Node != "" && string(q.Node) != node
		otherKind := q.Kind != "" && q.Kind != r.What
		if otherNode || otherKind || r.Time.Before(q.Since) {
			continue
		}
		if len(page.Records) == q.Limit {
			page.More = true
			break
		}
		to := api.AuditRecord{
			Node: policy.NodeID(node), Chain: r.Chain, Number: r.Number, At: r.Time, Kind: r.What, Subject: r.Subject,
			Author: r.Who, Before: r.Before, After: r.After, Why: r.Why, Folded: uint64(r.Count), Hash: r.Hash,
			Countersigner: r.Countersigner, Revoked: r.Revoked,
		}
		if r.Who == "machine" {
			to.Author = ""
		}
		if r.Cut != nil {
			to.Folded = uint64(r.Cut.Records)
		}
		page.Records = append(page.Records, to)
	}
	return page
}

// auditVerdict converts the result of cluster.Verify.
func auditVerdict(list []cluster.Verdict) api.AuditVerdict {
	v := api.AuditVerdict{Good: true, Chains: []api.AuditChain{}}
	for _, c := range list {
		node, _, _ := strings.Cut(c.Chain, "/")
		breaks := words.Each(c.Breaks, func(b cluster.Break) string { return fmt.Sprintf("at %d: %s", b.Number, b.Text) })
		v.Good = v.Good && len(breaks) == 0
		v.Chains = append(v.Chains, api.AuditChain{
			Node: policy.NodeID(node), Chain: c.Chain, Records: c.Records, First: c.First, Last: c.Last,
			Oldest: c.From, Newest: c.To, Head: c.Head, Problem: strings.Join(breaks, "; "),
			Countersigners: c.Countersigners, Revoked: c.Revoked,
		})
	}
	return v
}

// auditEntries returns all audit records on this node.
func (n *Node) auditEntries(ctx context.Context) ([]policy.Entry, error) {
	return n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.Replica.AuditEntries() })
}

// Audit implements api.Backend.
func (n *Node) Audit(ctx context.Context, q api.AuditQuery) (api.AuditPage, error) {
	entries, err := n.auditEntries(ctx)
	if err != nil {
		return api.AuditPage{}, err
	}
	all := cluster.Records(entries)
	if err := checkAuditQuery(all, n.state().running.settings.Nodes, q); err != nil {
		return api.AuditPage{}, err
	}
	return auditPage(all, q), nil
}

// VerifyAudit implements api.Backend.
func (n *Node) VerifyAudit(ctx context.Context) (api.AuditVerdict, error) {
	entries, err := n.auditEntries(ctx)
	if err != nil {
		return api.AuditVerdict{}, err
	}
	return auditVerdict(cluster.Verify(entries)), nil
}

// auditSyslog sends new audit records to syslog, if configured.
func (n *Node) auditSyslog(entries []policy.Entry) {
	for _, r := range cluster.Records(entries) {
		text := fmt.Sprintf("%s/%d %s %s %s", r.Chain, r.Number, r.Who, r.What, r.Subject)
		if r.Before != "" || r.After != "" {
			text += ": " + r.Before + " → " + r.After
		}
		if r.Why != "" {
			text += " · " + r.Why
		}
		n.feed.Send(alert.Message{Facility: alert.FacilityLogAudit, Severity: alert.SeverityInfo, Time: r.Time, ID: "audit", Text: text})
	}
}
