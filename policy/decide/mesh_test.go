package decide

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// mesh is a cluster of nodes on a network that delivers at once or not at all. The exchange of
// entries is simplified: connected nodes receive each new entry, and nodes that reconnect exchange
// all of them.
type mesh struct {
	fatal func(format string, args ...any)
	say   func(format string, args ...any)
	cfg   policy.Config
	nodes map[policy.NodeID]*member
	cuts  map[[2]policy.NodeID]bool // from and to
	fails map[string]policy.Outcome // "TARGET" or "TARGET NODE" → outcome
	skew  map[policy.NodeID]time.Duration
	now   time.Time
	quiet bool
}

type member struct {
	id      policy.NodeID
	s       *State // nil if the node does not run
	wake    time.Time
	probes  []policy.TargetID
	away    []policy.SiteID // sites that a drill disconnects
	vote    *Vote
	reasons []Reason
	disk    map[policy.EntryKey]policy.Entry
	health  map[policy.TargetID]policy.HealthEntry
	stamped time.Time
	counter uint64
	runs    uint64
	with    map[policy.NodeID]time.Time // peers that have exchanged all entries, with the time of their last vote
	queue   []delivery
}

type delivery struct {
	from policy.NodeID
	e    Event
}

func newMesh(fatal, say func(format string, args ...any), cfg policy.Config, now time.Time) *mesh {
	m := &mesh{
		fatal: fatal, say: say, cfg: cfg, now: now, nodes: map[policy.NodeID]*member{},
		cuts: map[[2]policy.NodeID]bool{}, fails: map[string]policy.Outcome{}, skew: map[policy.NodeID]time.Duration{},
	}
	for _, n := range cfg.Nodes {
		m.nodes[n.ID] = &member{id: n.ID, disk: map[policy.EntryKey]policy.Entry{}, health: map[policy.TargetID]policy.HealthEntry{}}
	}
	return m
}

func (m *mesh) all() []*member {
	var list []*member
	for _, id := range slices.Sorted(maps.Keys(m.nodes)) {
		list = append(list, m.nodes[id])
	}
	return list
}

func (m *mesh) clock(n *member) time.Time { return m.now.Add(m.skew[n.id]) }

func (m *mesh) start(n *member) {
	cfg := m.cfg
	cfg.Self = n.id
	stored := Stored{LastServed: n.stamped}
	for _, e := range n.disk {
		stored.Entries = append(stored.Entries, e)
	}
	for _, h := range n.health {
		stored.Health = append(stored.Health, h)
	}
	n.runs++
	n.away, n.counter, n.vote, n.with = nil, 0, nil, map[policy.NodeID]time.Time{}
	s, fx := Start(&cfg, stored, m.clock(n))
	n.s = s
	m.carry(n, fx)
}

// step applies an event to a node and delivers all messages that result.
func (m *mesh) step(n *member, e Event) {
	if n.s == nil {
		return
	}
	m.carry(n, Step(n.s, e, m.clock(n)))
	m.deliver()
}

func (m *mesh) deliver() {
	for busy, rounds := true, 0; busy; rounds++ {
		if rounds > 1000 {
			m.quiet = false
		}
		if rounds > 1010 {
			m.fatal("messages without end")
		}
		busy = false
		for _, n := range m.all() {
			queue := n.queue
			n.queue = nil
			for _, d := range queue {
				if n.s == nil {
					continue
				}
				busy = true
				if merged, ok := d.e.(Merged); ok {
					if merged = m.keep(n, merged); len(merged) == 0 {
						continue
					}
					d.e = merged
				}
				m.carry(n, Step(n.s, d.e, m.clock(n)))
			}
		}
	}
}

// keep stores new entries on the node's disk. It returns those that the state must process,
// including orders that lost against a stored one.
func (m *mesh) keep(n *member, list Merged) Merged {
	var told Merged
	for _, e := range list {
		stored, ok := n.disk[e.EntryKey()]
		switch {
		case ok && stored.Stamp == e.Stamp, n.s.Obsolete(e):
			continue
		case !ok || e.Supersedes(stored):
			n.disk[e.EntryKey()] = e
		}
		told = append(told, e)
	}
	return told
}

func (m *mesh) connected(a, b policy.NodeID) bool {
	return m.nodes[a].s != nil && m.nodes[b].s != nil && !m.cuts[[2]policy.NodeID{a, b}] && !m.cuts[[2]policy.NodeID{b, a}] &&
		!m.blocks(a, b) && !m.blocks(b, a)
}

// blocks reports whether a drill on node a drops the traffic from and to node b.
func (m *mesh) blocks(a, b policy.NodeID) bool {
	i := slices.IndexFunc(m.cfg.Nodes, func(n policy.Node) bool { return n.ID == b })
	return slices.Contains(m.nodes[a].away, m.cfg.Nodes[i].Site)
}

func (m *mesh) carry(n *member, fx Effects) {
	if diff := staleStatus(n.s); diff != "" {
		m.fatal(diff)
	}
	for _, e := range fx.Store {
		n.disk[e.EntryKey()] = e
	}
	for _, k := range fx.Drop {
		delete(n.disk, k)
	}
	for _, h := range fx.Health {
		n.health[h.Target] = h
	}
	if fx.Probe != nil {
		n.probes = fx.Probe
	}
	if fx.Block != nil {
		n.away = fx.Block
	}
	if fx.Reasons != nil {
		n.reasons = fx.Reasons
	}
	n.wake = fx.Wake
	m.tell(n, fx)
	if fx.Vote != nil {
		n.vote = fx.Vote
	}
	for _, p := range m.all() {
		if p == n || !m.connected(n.id, p.id) {
			continue
		}
		if _, met := n.with[p.id]; !met {
			continue
		}
		if len(fx.Store) > 0 {
			p.queue = append(p.queue, delivery{n.id, Merged(slices.Clone(fx.Store))})
		}
		for _, ask := range fx.ListRequests {
			if ask.Node == p.id {
				_, list := p.s.TargetList()
				n.queue = append(n.queue, delivery{p.id, TargetListReceived(list)})
			}
		}
	}
	if fx.Vote != nil {
		m.sendVote(n)
	}
}

// sendVote sends a node's vote with a new counter to the nodes that have its entries.
func (m *mesh) sendVote(n *member) {
	if n.vote == nil || n.s == nil {
		return
	}
	n.counter++
	v := *n.vote
	v.Incarnation, v.Counter = n.runs, n.counter
	back, err := DecodeVote(EncodeVote(v))
	if err != nil {
		m.fatal("%v", err)
	}
	back.Node, back.Incarnation, back.Counter = v.Node, v.Incarnation, v.Counter
	for _, p := range m.all() {
		if _, met := p.with[n.id]; p != n && met && m.connected(n.id, p.id) {
			p.with[n.id] = m.now
			p.queue = append(p.queue, delivery{n.id, VotesReceived{back}}, delivery{n.id, ReasonsReceived{n.id, n.reasons}})
		}
	}
}

// meet makes reachable nodes exchange all entries if they have not done so since they were
// disconnected.
func (m *mesh) meet() {
	for _, n := range m.all() {
		for id, at := range n.with {
			if !m.connected(n.id, id) && m.now.Sub(at) >= defaultVoteTTL {
				delete(n.with, id)
			}
		}
	}
	for _, a := range m.all() {
		for _, b := range m.all() {
			if a.id >= b.id || !m.connected(a.id, b.id) {
				continue
			}
			_, ab := a.with[b.id]
			_, ba := b.with[a.id]
			if ab && ba {
				continue
			}
			a.with[b.id], b.with[a.id] = m.now, m.now
			a.queue = append(a.queue, delivery{b.id, m.offer(b)}, delivery{b.id, Synced{b.id}})
			b.queue = append(b.queue, delivery{a.id, m.offer(a)}, delivery{a.id, Synced{a.id}})
			m.deliver()
			m.sendVote(a)
			m.sendVote(b)
			m.deliver()
		}
	}
}

func (m *mesh) offer(n *member) Merged {
	var list Merged
	for _, e := range n.disk {
		list = append(list, e)
	}
	slices.SortFunc(list, func(a, b policy.Entry) int { return a.Stamp.Compare(b.Stamp) })
	return list
}

// pass advances the time in steps of 100 ms. Ticks come at the requested times; checks, votes and
// timestamps on disk come once per second.
func (m *mesh) pass(d time.Duration) {
	for end := m.now.Add(d); m.now.Before(end); {
		m.now = m.now.Add(100 * time.Millisecond)
		if m.now.Sub(epochStart)%time.Second == 0 {
			m.second()
		}
		for i := 0; ; i++ {
			if i > 100 {
				m.fatal("a tick asks for itself again")
			}
			some := false
			for _, n := range m.all() {
				if n.s != nil && !n.wake.IsZero() && !n.wake.After(m.clock(n)) {
					some = true
					m.step(n, Tick{})
				}
			}
			if !some {
				break
			}
		}
	}
}

func (m *mesh) second() {
	m.meet()
	if m.now.Sub(epochStart)%(5*time.Second) == 0 { // repeat entries that were lost during a short disconnection
		for _, a := range m.all() {
			for _, b := range m.all() {
				if a != b && m.connected(a.id, b.id) {
					a.queue = append(a.queue, delivery{b.id, m.offer(b)})
				}
			}
		}
		m.deliver()
	}
	for _, n := range m.all() {
		if n.s == nil {
			continue
		}
		if n.s.WaitingForPeers() == "" {
			n.stamped = m.clock(n)
		}
		m.sendVote(n)
	}
	m.deliver()
	for _, n := range m.all() {
		var obs Observed
		for _, id := range n.probes {
			obs = append(obs, m.look(n, id))
		}
		if len(obs) > 0 {
			m.step(n, obs)
		}
	}
}

func (m *mesh) look(n *member, id policy.TargetID) policy.Observation {
	o := policy.Observation{Target: id, At: m.clock(n), Reason: "connected"}
	for _, key := range []string{string(id), string(id) + " " + string(n.id), "* " + string(n.id)} {
		if how, ok := m.fails[key]; ok {
			o.Outcome, o.Reason = how, map[policy.Outcome]string{policy.Timeout: "no answer in 500ms", policy.Refused: "connection refused"}[how]
		}
	}
	if slices.Contains(n.away, m.cfg.Targets[id].Site) {
		o.Outcome, o.Reason = policy.Timeout, "cut off by a drill"
	}
	return o
}

// tell writes the changes of a step to the transcript.
func (m *mesh) tell(n *member, fx Effects) {
	if m.quiet {
		return
	}
	at := m.now.Format("15:04:05.9")
	for _, c := range fx.Changes {
		m.say("%s %s: %s %s: %s → %s%s", at, n.id, c.Kind, c.Subject, c.Before, c.After, paren(c.Why))
	}
	for _, e := range fx.Store {
		gone := ""
		if e.Deleted {
			gone = " deleted"
		}
		m.say("%s %s stores %s %s%s%s", at, n.id, e.Kind, e.Key, rank(e), gone)
	}
	for _, k := range fx.Drop {
		m.say("%s %s drops %s %s", at, n.id, k.Kind, k.Key)
	}
	if v := fx.Vote; v != nil && (n.vote == nil || !slices.Equal(v.States, n.vote.States) || flags(*v) != flags(*n.vote)) {
		m.say("%s %s votes %s", at, n.id, n.s.voteText(*v))
	}
	if fx.Probe != nil {
		m.say("%s %s probes %v", at, n.id, fx.Probe)
	}
	for _, a := range fx.ListRequests {
		m.say("%s %s asks %s for its list", at, n.id, a.Node)
	}
	if fx.Block != nil {
		m.say("%s %s is cut off from %v", at, n.id, fx.Block)
	}
	if fx.Revision != nil && (n.vote == nil || [8]byte(fx.Revision.Digest[:8]) != n.vote.Digest) {
		m.answers(n)
	}
}

func rank(e policy.Entry) string {
	if e.Rank == 0 {
		return ""
	}
	return fmt.Sprintf(" %d", e.Rank)
}

func flags(v Vote) string {
	text := ""
	for name, set := range map[string]bool{"isolated": v.Isolated, "waiting": v.WaitingForPeers, "moves": v.MakesMoves, "silent": v.CannotNotify} {
		if set {
			text += " " + name
		}
	}
	words := strings.Fields(text)
	slices.Sort(words)
	return strings.Join(words, " ")
}

func (s *State) voteText(v Vote) string {
	var parts []string
	for i, t := range s.ix.targets {
		if st := v.States.At(i); st != policy.Unknown {
			parts = append(parts, string(t.ID)+"="+st.String())
		}
	}
	return strings.TrimSpace(strings.Join(parts, " ") + " " + flags(v))
}

func (m *mesh) answers(n *member) {
	for _, name := range n.s.names() {
		m.say("    %s answers %s %s", n.id, name, n.s.answerText(n.s.rev.Answers[name]))
	}
}

// give stores orders on a node, applies them and sends them.
func (m *mesh) give(n *member, list []policy.Entry) {
	for _, e := range list {
		n.disk[e.EntryKey()] = e
	}
	for _, p := range m.all() {
		if _, met := n.with[p.id]; met && m.connected(n.id, p.id) {
			p.queue = append(p.queue, delivery{n.id, Merged(slices.Clone(list))})
		}
	}
	m.step(n, Ordered(list))
}
