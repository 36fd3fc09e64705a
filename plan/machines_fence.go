package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
)

const (
	// shutdownTimeout is the time after which an unplanned run pauses the guests that have not shut down.
	shutdownTimeout = 30 * time.Second
	// bootTimeout is the time for which a rollback waits for a machine that is not ready.
	bootTimeout = 2 * time.Minute
)

// FenceOrders returns the orders for all hypervisors, by dataset. A machine that an operator has made the source by hand
// is no longer replaced.
func FenceOrders(runs []Run, directions map[string]replication.Direction) map[string]fencer.Order {
	type move struct {
		run *Run
		*Restore
	}
	var moves []move
	for i := range runs {
		for j, s := range runs[i].Restores {
			if s.isMachine() && runs[i].mayBeFenced() {
				moves = append(moves, move{&runs[i], &runs[i].Restores[j]})
			}
		}
	}
	slices.SortStableFunc(moves, func(a, b move) int { return cmp.Compare(a.Guest.Generation, b.Guest.Generation) })
	orders, all := map[string]fencer.Order{}, records{runs: runs}
	for _, m := range moves {
		r, last := m.run, orders[m.Dataset]
		o := fencer.Order{Run: r.ID, Awaited: !r.State.Final(), Home: last.Home, Restores: last.Restores}
		successor, _ := all.find(all.replacement(r.ID))
		switch now := directions[m.Dataset]; {
		case r.installs():
			o = fencer.Order{Restores: append(last.Restores, r.ID)}
			if byHand := now.Since.After(r.Promoting) && now.Source != string(r.To); !byHand {
				o.Home = fencer.Home{Run: r.ID, Site: string(r.To)}
			}
		case successor.To == r.To: // it inherits the fence
		case r.State == RolledBack, successor.ID != "":
			o.Do = fencer.Restart
		case o.Awaited && (r.State == RollingBack) == (m.Guest.Fence == fencer.Restart):
			o.Do = m.Guest.Fence
		}
		orders[m.Dataset] = o
	}
	return orders
}

// hosts are the hypervisors that may have the machine that a run replaces.
type hosts struct {
	answering []fencer.Status
	silent    []silentHost
}

// silentHost is a node that does not report the state of a machine, or can't change it.
type silentHost struct {
	node string
	Statement
}

// hosts returns the hypervisors of a machine at its site, and at the sites that the run leaves. The others can only have a
// machine that an earlier run has replaced, which their nodes keep stopped.
func (m *machines) hosts(s *Restore, status policy.Status, reports []fencer.Status) (h hosts) {
	for _, n := range status.Members {
		node := string(n.Node)
		if n.Site != s.Guest.Site && !slices.Contains(m.run.From, n.Site) || !fencer.Watches(m.plan.restorable(s.Dataset), node, string(n.Site)) {
			continue
		}
		i := slices.IndexFunc(reports, func(r fencer.Status) bool { return r.Dataset == s.Dataset && r.Node == node })
		silent := silentHost{node, Statement{Instance: Instance{s.Dataset, n.Site}}}
		toldToStop := i >= 0 && reports[i].Run == m.run.ID && reports[i].Do == fencer.Pause
		switch {
		case !n.Reachable && n.Since.IsZero():
			silent.Role = node + " is unreachable"
		case !n.Reachable:
			silent.Fault, silent.Since = node+" is unreachable", n.Since.UTC()
		case i < 0:
			silent.Role = node + " does not report the machine"
		case reports[i].State == "":
			silent.Role = node + ": " + reports[i].Error
		case reports[i].Namesake:
			silent.Role = node + " runs a machine of that name"
		case toldToStop && !reports[i].Stopped && reports[i].Error != "":
			silent.Role = node + " can't stop it: " + reports[i].Error // as when its storage hangs
		default:
			h.answering = append(h.answering, reports[i])
			continue
		}
		h.silent = append(h.silent, silent)
	}
	return h
}

// current returns the report of the hypervisor that has the machine. A machine that runs wins over a definition that a
// migration has left behind.
func (h hosts) current() (best fencer.Status) {
	for _, r := range h.answering {
		if r.Current() && (best.Node == "" || best.State == machine.ShutOff) {
			best = r
		}
	}
	return best
}

// doubts returns the statements that an operator must confirm. There are none if the machine was seen running on a
// hypervisor that still answers.
func (h hosts) doubts(s *Restore) (list []Statement) {
	now := h.current()
	if s.Guest.Host == "" && now.State == machine.Running || slices.ContainsFunc(h.answering, func(r fencer.Status) bool { return r.Node == s.Guest.Host }) {
		return nil
	}
	if now.Node == "" && len(h.silent) == 0 { // it may be on a hypervisor without a node
		return []Statement{{Instance: Instance{s.Dataset, s.Guest.Site}, Role: "no node has found the machine"}}
	}
	for _, host := range h.silent {
		if !slices.ContainsFunc(list, func(o Statement) bool { return o.Instance == host.Instance }) {
			list = append(list, host.Statement)
		}
	}
	return list
}

// pending returns the reason why a hypervisor has not completed an order, or the zero value if all
// that answer have.
func (h hosts) pending(run string, do fencer.Action) words.Message {
	for _, r := range h.answering {
		switch {
		case r.Run != run || r.Do != do:
			return words.Plainf("%s: node %s has not begun the %s", r.Dataset, r.Node, do)
		case r.Error != "" && (do == fencer.Restart || !r.Stopped):
			return words.Message{Text: fmt.Sprintf("the %s of %s on %s fails", do, r.Dataset, r.Node), Error: r.Error}
		case do != fencer.Restart && !r.Stopped:
			return words.Plainf("%s on %s has not shut down: it is %s", r.Dataset, r.Node, r.State)
		}
	}
	return words.Message{}
}

// missing returns the reason why the hypervisor that had the machine at the fence does not answer, or "".
func (h hosts) missing(s *Restore) string {
	if i := slices.IndexFunc(h.silent, func(o silentHost) bool { return o.node == s.Guest.Host }); i >= 0 {
		return s.Dataset + ": " + h.silent[i].reason()
	}
	return ""
}

func (h silentHost) reason() string { return h.Role + h.Fault }

// stop permits the orders of the step fence. The databases stay open for guests that shut down.
func (m *machines) stop(ctx context.Context) error {
	if err := m.mayChange(ctx); err != nil {
		return err
	}
	if m.due != StepFence {
		m.due, m.stopping = StepFence, time.Now()
	}
	if !m.checkStopped(ctx).Met {
		return errInProgress
	}
	return nil
}

// checkStopped is met if no machine runs at the source. It orders the shutdown of each when those that need it are off.
func (m *machines) checkStopped(ctx context.Context) Condition {
	order := m.startOrder()
	slices.Reverse(order)
	if m.due != StepFence {
		return Condition{Text: "the machines are not shut down", Change: "shut down " + words.Join(order, ", ")}
	}
	status, err := m.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	all, list := m.guests()
	reports, overdue := m.cluster.Guests(), !m.run.Planned() && time.Since(m.stopping) > min(shutdownTimeout, m.plan.Timeout/2)
	var doubts Question
	var reasons []words.Message
	var running, evidence []string
	for _, name := range order {
		s := &all[slices.Index(m.run.restoredNames(), name)]
		h := m.hosts(s, status, reports)
		needed := slices.ContainsFunc(list, func(o *Restore) bool { return m.startsAfter(o, s) && slices.Contains(running, o.Dataset) })
		now := h.current()
		if s.Guest.Host == "" && now.State == machine.Running {
			s.Guest.Host = now.Node
		}
		switch {
		case overdue:
			s.Guest.Fence = fencer.Pause
		case s.Guest.Fence != "":
		case len(now.LiveOnly) > 0 && m.run.Planned(): // since the step check
			reasons = append(reasons, words.Plain(liveOnlyText(now)).Of(s.Dataset))
		case !needed:
			s.Guest.Fence = fencer.Shutdown
		}
		reason := h.pending(m.run.ID, s.Guest.Fence)
		if now.Saved && m.run.Planned() { // since the step check
			reason = words.Plain(s.Dataset + ": " + savedText(now))
		}
		if lost := h.missing(s); lost != "" && m.run.Planned() { // its last recovery point can't be made
			reason = words.Plain(lost)
		} else {
			doubts.Statements = append(doubts.Statements, h.doubts(s)...)
		}
		if s.Guest.Fence == "" || !reason.IsZero() {
			running = append(running, name)
		}
		if s.Guest.Fence != "" && !reason.IsZero() {
			reasons = append(reasons, reason)
		}
		evidence = append(evidence, h.evidence(s))
	}
	c := unmet(reasons, words.Join(evidence, ", "), "")
	if question := cmp.Or(m.askAgain(doubts, doubts.Statements), m.ask(doubts)); c.Met && question != nil {
		c = *question
	}
	c.restores = all
	return c
}

// evidence describes a stopped machine.
func (h hosts) evidence(s *Restore) string {
	now := h.current()
	switch {
	case len(h.doubts(s)) > 0:
		return s.Dataset + " by confirmation"
	case now.Node == "":
		return s.Dataset + " has left " + s.Guest.Host
	}
	return fmt.Sprintf("%s is %s on %s", s.Dataset, now.State, now.Node)
}

// restart starts the machines again that the fence has stopped, each when those of its key after are ready.
func (m *machines) restart(ctx context.Context) Condition {
	status, err := m.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	all, list := m.guests()
	// Without quorum, this node may have missed that a failover has started them at the target.
	closed := Question{Statements: words.Each(list, func(s *Restore) Statement { return Statement{Instance: Instance{s.Dataset, m.run.To}} })}
	if !status.HasQuorum && m.ask(closed) != nil {
		return Condition{Text: status.Quorum, Question: &closed}
	}
	reports := m.cluster.Guests()
	var reasons []words.Message
	var waiting, evidence []string
	for _, name := range m.startOrder() {
		s := &all[slices.Index(m.run.restoredNames(), name)]
		if slices.ContainsFunc(list, func(o *Restore) bool { return m.startsAfter(s, o) && slices.Contains(waiting, o.Dataset) }) {
			waiting = append(waiting, name)
			continue
		}
		s.Guest.Fence = fencer.Restart
		if m.restarted[name].IsZero() {
			m.restarted[name] = time.Now()
		}
		h := m.hosts(s, status, reports)
		now, reason := h.current(), cmp.Or(words.Plain(h.missing(s)), h.pending(m.run.ID, fencer.Restart))
		if reason.IsZero() && now.Unready != "" {
			reason = words.Plainf("%s on %s is not ready: %s", name, now.Node, now.Unready)
		}
		switch {
		case !reason.IsZero() && time.Since(m.restarted[name]) < bootTimeout:
			waiting, reasons = append(waiting, name), append(reasons, reason)
		case !reason.IsZero(): // the order stays, and the other machines and the hook must not wait forever
			evidence = append(evidence, "warning: "+reason.String())
		case now.Node != "":
			evidence = append(evidence, fmt.Sprintf("%s is %s on %s", name, now.State, now.Node))
		}
	}
	c := unmet(reasons, words.Join(evidence, ", "), "")
	c.restores = all
	return c
}
