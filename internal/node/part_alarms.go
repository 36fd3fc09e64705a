package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

const (
	notifyInterval = time.Second
	// offerWait is the time by which the next status of a dashboard may be early or late.
	offerWait = 100 * time.Millisecond
	// moveMaxAge is the age from which a failover is no news.
	moveMaxAge = 15 * time.Minute
	// movePrefix marks the records of sent failovers, which are never resolved.
	movePrefix = "move/"
)

// notifyDelays are the pauses of a notifier.
type notifyDelays struct {
	raise time.Duration // a problem must last so long: new votes and configurations take a while to reach all nodes
	clear time.Duration // a problem must be gone so long
	ease  time.Duration // a problem must be less severe so long
	start time.Duration // after a start, in which this node does not know all problems
	retry time.Duration // after all receivers rejected an event
}

// notifier sends problems, failovers and returns to the configured receivers. One node sends for
// the whole cluster, see decide.State.SendsNotifications. If it dies, the next one continues from
// the replicated records of sent notifications.
type notifier struct {
	n       *Node
	sender  *alert.Sender
	files   fault // missing files of receivers
	delays  notifyDelays
	status  decide.NotifierStatus // as the loop knows it
	offered chan api.Status       // see offer

	seen    map[string]time.Time // first time that this node saw a problem, by key, or a new stage of it
	missing map[string]time.Time // first time that a sent problem was gone, by key

	mu     sync.Mutex
	events map[string]*event      // being delivered, by ID
	taken  map[string]policy.Sent // taken by a receiver and not recorded yet
}

// event is one notification with the keys of all its problems.
type event struct {
	alert.Event
	sent    map[string]policy.Sent
	silent  bool      // it is only recorded
	pending bool      // it is still true, so that receivers without it must get it
	taken   bool      // by a primary receiver
	retryAt time.Time // after all receivers rejected it; zero while it is being delivered
}

func (n *Node) alarmsPart(b *builder) (part, error) {
	if err := n.events.restore(b.stored.Marks.Events, clock()); err != nil {
		n.log.Warn("events before the start are lost", "error", err)
	}
	receivers, missing := b.settings.Receivers()
	sender, err := alert.New(receivers, string(b.settings.Node.Name), n.log.With("part", "alarms"), b.reg)
	n.notifier = &notifier{
		n: n, sender: sender, delays: notifyDelays{raise: 3 * time.Second, clear: 5 * time.Second, ease: 5 * time.Minute, start: 30 * time.Second, retry: time.Minute},
		seen: map[string]time.Time{}, missing: map[string]time.Time{},
		events: map[string]*event{}, taken: map[string]policy.Sent{}, offered: make(chan api.Status),
	}
	n.notifier.files.set(missing)
	return part{
		name: "alarms", run: n.notifier.run, missing: &n.notifier.files,
		apply: infallible(func(s *config.Settings) {
			receivers, missing := s.Receivers()
			n.notifier.files.set(missing)
			sender.Set(receivers)
		}),
		alarms: n.notifier.alarms, metrics: n.alarmMetrics,
	}, err
}

// alarms reports that notifications from this node are not delivered.
func (t *notifier) alarms() []policy.AlarmStatus {
	if _, why := t.sender.Failing(); why != "" {
		return []policy.AlarmStatus{{
			Code: policy.AlarmNotificationsFailing, Severity: policy.Warning, Cause: "receivers", Command: "pharos cluster status",
			Title: "notifications from this node are not delivered", Separator: ", ", Detail: "so another node sends them: " + why,
		}}
	}
	return nil
}

func (t *notifier) run(ctx context.Context) error {
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() { _ = t.sender.Run(ctx) }) // it ends only with ctx
	save := func() { t.n.events.save(func(text []byte) { t.n.disk.Mark(disk.Marks{Events: text}) }) }
	defer save()
	sending.Go(func() { _ = every(ctx, saveInterval, save) })
	var next time.Time // an offered status must be newer
	for due := time.After(0); ; {
		var s api.Status
		select {
		case <-ctx.Done():
			return nil
		case s = <-t.offered:
			if !s.Decision.Now.After(next) {
				continue
			}
			// The pause keeps a client that polls often from splitting one notification into many.
			next, due = s.Decision.Now.Add(notifyInterval-offerWait), time.After(notifyInterval+offerWait)
		case <-due:
			due = time.After(notifyInterval)
			var err error
			if s.Summary, s.Decision, err = t.n.summarize(ctx); err != nil {
				continue // the node is stopping
			}
			next = s.Decision.Now
		}
		t.notify(ctx, s.Summary, s.Decision)
	}
}

// offer passes a new status to the notifier unless it is busy. While a dashboard reads one each
// second, the notifier needs none of its own. The caller must not change the status afterwards.
func (t *notifier) offer(s api.Status) {
	select {
	case t.offered <- s:
	default:
	}
}

// notify records the notifications sent since the last call, and sends new ones.
func (t *notifier) notify(ctx context.Context, view summary.Summary, decision policy.Status) {
	type state struct {
		sent         map[string]policy.Sent
		sends, works bool
	}
	failing, why := t.sender.Failing()
	if _, missing := t.files.get(); missing != nil {
		failing, why = true, firstLine(missing.Error())
	}
	status, taken := decide.NotifierStatus{Failing: failing, Reason: why}, t.takeRecords()
	s, err := queryLoop(ctx, t.n.loop, func(l *loop, now time.Time) state {
		if status != t.status {
			t.status = status
			l.step(status)
		}
		if len(taken) > 0 {
			l.step(decide.Delivered(taken))
		}
		return state{l.State.Notified(), l.State.SendsNotifications(now), l.State.MakesMoves()}
	})
	if err != nil {
		return // the node is stopping
	}
	t.sender.SetHealthy(s.works)
	t.n.events.observe(view, decision)
	// Without quorum, this node may be the one that is cut off, so its events are not those of the cluster.
	if final := t.n.events.takeFinal(); s.sends && s.works && len(decision.Members) > 1 {
		t.n.recordEvents(ctx, final)
	}
	due := slices.Concat(t.raised(view, s.sent), t.resolved(decision, s.sent)) // all nodes track the age of problems
	if !s.sends || !t.sender.Configured() {
		t.send(nil) // drops the events that wait, because another node sends them
		return
	}
	t.send(append(due, t.moves(decision, s.sent)...))
}

func (t *notifier) takeRecords() map[string]policy.Sent {
	t.mu.Lock()
	defer t.mu.Unlock()
	taken := t.taken
	t.taken = map[string]policy.Sent{}
	return taken
}

// alarmItems returns the items of a problem, or the problem itself as its only item.
func alarmItems(p summary.Problem) []summary.Item {
	if len(p.Items) > 0 {
		return p.Items
	}
	return []summary.Item{{Key: p.Key, Ack: p.Ack}}
}

// raised returns an event for each problem with something that the receivers don't know yet. They are notified again
// when a problem gets worse. If it gets better, it must stay so, so that a problem that changes all the time sends
// one event.
func (t *notifier) raised(view summary.Summary, sent map[string]policy.Sent) []*event {
	now, present := clock(), map[string]bool{}
	age := func(key string) time.Duration {
		present[key] = true
		if t.seen[key].IsZero() {
			t.seen[key] = now
		}
		return now.Sub(t.seen[key])
	}
	var list []*event
	for _, p := range view.Problems {
		news := map[string]policy.Sent{}
		var items []string
		for _, item := range alarmItems(p) {
			key := item.Key
			lasted, delay := age(key), t.delays.raise
			old, known := sent[key]
			if known && !old.Cleared {
				if p.Stage == old.Stage {
					continue
				}
				lasted = age(fmt.Sprintf("%s stage %d", key, p.Stage))
				if p.Stage < old.Stage {
					delay = t.delays.ease
				}
			}
			if item.Ack != nil || lasted < delay {
				continue
			}
			news[key] = policy.Sent{Since: cmp.Or(p.Since, t.seen[key]), Title: p.Headline(), Number: old.Number + 1, Stage: p.Stage}
			if item.Name != "" {
				items = append(items, item.Name+": "+item.Text)
			}
		}
		if len(news) > 0 {
			e := t.event(p.Key, alert.Raised, news)
			e.Alarm, e.Command, e.Since = problemText(p, items), p.CommandText(), cmp.Or(p.Since, now)
			list = append(list, e)
		}
	}
	maps.DeleteFunc(t.seen, func(key string, _ time.Time) bool { return !present[key] })
	return list
}

// problemText returns a problem as one line, with the first items.
func problemText(p summary.Problem, items []string) string {
	const most = 5
	slices.Sort(items)
	if more := len(items) - most; more > 0 {
		items = append(items[:most], fmt.Sprintf("%d more", more))
	}
	text := p.Headline()
	if len(items) > 0 {
		text += " (" + strings.Join(items, "; ") + ")"
	}
	if p.Text != "" {
		text += ". " + p.Text
	}
	return text
}

// resolved returns an event for each sent problem that is gone. If only some of its items are gone, it records them
// without an event, so that they can be raised again. The faults of an unreachable node are unknown, not gone.
func (t *notifier) resolved(decision policy.Status, sent map[string]policy.Sent) []*event {
	now := clock()
	gone := map[string]map[string]policy.Sent{} // by problem
	for key, s := range sent {
		if s.Cleared || strings.HasPrefix(key, movePrefix) {
			continue
		}
		if !t.seen[key].IsZero() || reporterLost(decision, key) || now.Sub(t.n.started) < t.delays.start {
			delete(t.missing, key)
			continue
		}
		if t.missing[key].IsZero() {
			t.missing[key] = now
		}
		if now.Sub(t.missing[key]) < t.delays.clear {
			continue
		}
		problem := summary.ProblemKey(key)
		if gone[problem] == nil {
			gone[problem] = map[string]policy.Sent{}
		}
		s.Cleared = true
		gone[problem][key] = s
	}
	maps.DeleteFunc(t.missing, func(key string, _ time.Time) bool { return sent[key].Cleared || sent[key].Since.IsZero() })
	var list []*event
	for problem, items := range gone {
		e := t.event(problem, alert.Cleared, items)
		for _, s := range items {
			if !s.Since.Before(e.Since) {
				e.Alarm, e.Since = s.Title, s.Since
			}
		}
		for key, s := range sent {
			_, is := items[key]
			e.silent = e.silent || !is && !s.Cleared && summary.ProblemKey(key) == problem
		}
		list = append(list, e)
	}
	return list
}

// reporterLost reports whether the node that reports an alarm is unreachable, so that the state of the alarm is unknown.
func reporterLost(decision policy.Status, key string) bool {
	node, _, _ := strings.Cut(key, "/")
	return slices.ContainsFunc(decision.Members, func(m policy.MemberStatus) bool {
		return string(m.Node) == node && !m.Reachable && m.Node != decision.Node
	})
}

// moves returns an event for the failovers and returns that receivers don't know yet: one for all
// services that left the same sites for the same other ones.
func (t *notifier) moves(decision policy.Status, sent map[string]policy.Sent) []*event {
	groups := map[string]*event{}
	services := map[string][]policy.ServiceStatus{}
	for _, s := range decision.Services {
		key := movePrefix + string(s.Service)
		if s.Reason == "" || s.Pending || !s.Moved.After(sent[key].Since) || decision.Now.Sub(s.Moved) > moveMaxAge {
			continue
		}
		group := moveGroup(s)
		if groups[group] == nil {
			groups[group] = t.event(string(s.Reason), alert.Happened, map[string]policy.Sent{})
			groups[group].Since = s.Moved
		}
		groups[group].sent[key] = policy.Sent{Since: s.Moved, Number: s.Moved.UnixMilli()}
		services[group] = append(services[group], s)
	}
	var list []*event
	for group, e := range groups {
		byTime := func(a, b policy.ServiceStatus) int { return a.Moved.Compare(b.Moved) }
		first, last := slices.MinFunc(services[group], byTime).Moved, lastMove(services[group])
		if e.Since = first; decision.Now.Sub(last) < t.delays.raise && decision.Now.Sub(first) < causeTime {
			continue // more services may follow
		}
		e.Alarm = summary.MoveText(services[group])
		e.ID = eventID(e)
		list = append(list, e)
	}
	return list
}

func (t *notifier) event(cause string, state alert.State, sent map[string]policy.Sent) *event {
	set := t.n.state().running.settings
	e := &event{Event: alert.Event{Cluster: set.Policy.Cluster, Node: set.Node.Name, Cause: cause, State: state, At: clock()}, sent: sent}
	e.ID = eventID(e)
	return e
}

// eventID returns an ID that is the same on every node that sends the event.
func eventID(e *event) string {
	id := sha256.New()
	for _, key := range slices.Sorted(maps.Keys(e.sent)) {
		fmt.Fprintln(id, e.State, key, e.sent[key].Number, e.sent[key].Stage)
	}
	return fmt.Sprintf("%x", id.Sum(nil)[:16])
}

// send hands events to the receivers, unless they are being delivered already.
func (t *notifier) send(due []*event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	still := map[string]bool{}
	for _, e := range due {
		if e.silent {
			maps.Copy(t.taken, e.sent)
			continue
		}
		still[e.ID] = true
		old := t.events[e.ID]
		if old != nil && (old.taken || old.retryAt.IsZero() || clock().Before(old.retryAt)) {
			old.pending = true
			continue
		}
		e.pending = true
		t.events[e.ID] = e
		t.sender.Send(e.Event, old != nil, func() bool { return t.wanted(e) }, func(d alert.Delivery) { t.delivered(e, d) })
	}
	for id, e := range t.events {
		if !still[id] {
			e.pending = false
			delete(t.events, id)
		}
	}
}

// wanted reports whether an event must still reach the receivers that don't have it: it is true, or
// one of them has it.
func (t *notifier) wanted(e *event) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return e.pending || e.taken
}

// delivered records an event once the first receiver has taken it, also if it is no longer true:
// its end is sent then.
func (t *notifier) delivered(e *event, d alert.Delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case e.taken:
	case d.Err != nil:
		e.retryAt = clock().Add(t.delays.retry)
	default:
		e.taken = true
		maps.Copy(t.taken, e.sent)
	}
}

var descAlarm = desc("alarm", "1 for each active alarm.", "alarm", "level", "acknowledged")

func (n *Node) alarmMetrics(out scrape) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	view, err := n.Summary(ctx)
	if err != nil {
		return // the node is stopping, or the loop is too busy
	}
	for _, p := range view.Problems {
		out.gauge(descAlarm, 1, p.Key, string(p.Level), strconv.FormatBool(p.Ack != nil))
	}
}
