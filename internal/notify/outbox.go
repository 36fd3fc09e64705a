package notify

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// outbox has the notifications that are not recorded yet. The receivers report on any goroutine.
type outbox struct {
	mu        sync.Mutex
	pending   map[string]*delivery // of changes that are still true, by the ID of the event
	delivered records
}

// delivery is the state of a notification.
type delivery struct {
	id       string
	records  records
	accepted bool      // by a primary receiver
	retryAt  time.Time // after a receiver rejected it; zero while it is being delivered
}

// send passes changes to the receivers, unless they are being delivered already.
func (n *Notifier) send(due []change) {
	for _, send := range n.updateOutbox(due) {
		send() // without the lock, because Host.Send may report a result before it returns
	}
}

// updateOutbox replaces the pending notifications, and returns the calls of Host.Send that are due.
func (n *Notifier) updateOutbox(due []change) (sends []func()) {
	o := &n.outbox
	o.mu.Lock()
	defer o.mu.Unlock()
	before := o.pending
	o.pending = map[string]*delivery{}
	for _, c := range due {
		if c.partial { // without an event, so that these items can be raised again
			maps.Copy(o.delivered, c.records)
			continue
		}
		if len(c.services) > 0 && moreMayMove(c.services, n.tracker.view.Now, n.Rules) {
			continue
		}
		id := c.id()
		d, again := before[id]
		if !again {
			d = &delivery{id: id}
		}
		if !again || d.retryDue() {
			d.records, d.retryAt = c.records, time.Time{}
			sends = append(sends, func() {
				n.host.Send(c.event(n.tracker.view), again, func() bool { return o.wanted(d) }, func(r alert.Delivery) { o.finish(d, r.Err, n.Retry) })
			})
		}
		o.pending[id] = d
	}
	return sends
}

func (d *delivery) retryDue() bool {
	return !d.accepted && !d.retryAt.IsZero() && !time.Now().Before(d.retryAt)
}

// moreMayMove reports whether further services may follow a group, so that its event must wait.
func moreMayMove(services []policy.ServiceStatus, now time.Time, rules Rules) bool {
	first, last := moveTimes(services)
	return now.Sub(last) < rules.Raise && now.Sub(first) < causeTime
}

// wanted reports whether a notification must still reach the receivers that lack it: it is true, or
// another receiver has it.
func (o *outbox) wanted(d *delivery) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.pending[d.id] == d || d.accepted
}

// finish records a notification once the first receiver has accepted it, also if it is no longer
// true: its end is sent then.
func (o *outbox) finish(d *delivery, err error, retry time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case d.accepted:
	case err != nil:
		d.retryAt = time.Now().Add(retry)
	default:
		d.accepted = true
		maps.Copy(o.delivered, d.records)
	}
}

func (o *outbox) takeDelivered() records {
	o.mu.Lock()
	defer o.mu.Unlock()
	delivered := o.delivered
	o.delivered = records{}
	return delivered
}

// id returns an ID that is the same on every node that sends the change.
func (c change) id() string {
	id := sha256.New()
	for _, key := range slices.Sorted(maps.Keys(c.records)) {
		fmt.Fprintln(id, c.state, key, c.records[key].Number, c.records[key].Stage)
	}
	return fmt.Sprintf("%x", id.Sum(nil)[:16])
}

// event returns the notification of a change.
func (c change) event(view summary.Summary) alert.Event {
	e := alert.Event{ID: c.id(), Cluster: view.Cluster, Node: view.Node, State: c.state, At: view.Now}
	for _, r := range c.records {
		if r.Peak.Above(e.Peak) {
			e.Peak = r.Peak
		}
	}
	switch c.state {
	case alert.Raised:
		p, items := c.problem, itemsText(c.problem.Items)
		e.Code, e.Severity, e.Cause, e.Since = p.Code, p.Severity, p.Cause, cmp.Or(p.Since, view.Now)
		e.Title, e.Detail, e.Error, e.Command = p.Title, cmp.Or(p.Explanation(), items), p.Error, p.CommandText()
		e.Alarm = p.Headline()
		if items != "" {
			e.Alarm += " (" + items + ")"
		}
		e.Advice = strings.TrimSpace(words.Clauses(" ", p.Advice, p.Check) + words.Prefix(" ", sentences(c.failovers)) + " " + effectsText(p.Effects))
		e.Alarm += words.Prefix(". ", e.Advice)
	case alert.Cleared:
		r := slices.MaxFunc(slices.Collect(maps.Values(c.records)), func(a, b policy.Sent) int { return a.Since.Compare(b.Since) })
		e.Code, e.Severity, e.Cause, e.Since = r.Code, r.Severity, r.Problem, r.Since
		e.Title, e.Detail, e.Alarm = r.Title, r.Detail, words.Clauses(": ", r.Title, r.Detail)
	case alert.Happened:
		if n := c.notice; n != nil {
			e.Code, e.Severity, e.Cause, e.Since = n.Code, policy.Warning, n.Cause, n.Since
			e.Title, e.Alarm, e.Command = n.Title, n.Title, n.Command
			break
		}
		first := c.services[0]
		e.Code, e.Severity, e.Cause = policy.AlarmFailover, policy.Warning, string(first.Reason)
		if first.Reason == policy.MoveReturn {
			e.Code, e.Severity = policy.AlarmReturn, policy.OK
		}
		e.Title, e.Detail, e.Alarm = summary.MoveTitle(c.services), first.Evidence, summary.MoveText(c.services)
		e.Since, _ = moveTimes(c.services)
	}
	if title := []rune(e.Title); len(title) > maxTitle { // the detail then has the whole title
		e.Title, e.Detail = string(title[:maxTitle-1])+"…", words.Clauses(": ", e.Title, e.Detail)
	}
	return e
}

// maxTitle is the longest title of a notification, in characters. It fits into the subject of a
// mail.
const maxTitle = 80

// activeEvents returns an event for each alarm that was sent and is not cleared. Code and severity
// are those that were sent last, so they change no more often than notifications do.
func activeEvents(sent records, view summary.Summary) (list []alert.Event) {
	alarms := map[string]records{}
	for key, r := range sent {
		if open(r) {
			if alarms[r.Problem] == nil {
				alarms[r.Problem] = records{}
			}
			alarms[r.Problem][key] = r
		}
	}
	for _, cause := range slices.Sorted(maps.Keys(alarms)) {
		e := change{state: alert.Cleared, records: alarms[cause]}.event(view) // has the texts of the records
		e.State = alert.Raised
		if i := slices.IndexFunc(view.Problems, func(p summary.Problem) bool { return p.Cause == cause }); i >= 0 {
			now := change{state: alert.Raised, problem: view.Problems[i]}.event(view)
			e.Title, e.Alarm, e.Command = now.Title, now.Alarm, now.Command
		}
		list = append(list, e)
	}
	return list
}

// effectsText returns the first effects as sentences.
func effectsText(effects []summary.Effect) string {
	const most = 5
	if more := len(effects) - most; more > 0 {
		return fmt.Sprintf("%s %d more: see pharos status.", sentences(effects[:most]), more)
	}
	return sentences(effects)
}

func sentences(effects []summary.Effect) string {
	return strings.Join(words.Each(effects, func(e summary.Effect) string { return strings.TrimSuffix(e.String(), ".") + "." }), " ")
}

// itemsText returns the first items with a name as one line.
func itemsText(items []summary.Item) string {
	const most = 5
	var list []string
	for _, item := range items {
		if item.Name != "" {
			list = append(list, item.Name+": "+item.Text)
		}
	}
	slices.Sort(list)
	if more := len(list) - most; more > 0 {
		list = append(list[:most], fmt.Sprintf("%d more", more))
	}
	return strings.Join(list, "; ")
}
