package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/tier"
)

// event is a notification as the webhook receives it.
type event struct {
	ID, Node, Cause, State, Alarm string
	accepted                      bool
}

// receiver is an HTTP server for notifications and heartbeats, at an address that all nodes reach.
type receiver struct {
	at string

	mu       sync.Mutex
	down     bool   // it answers 503
	rejects  string // node whose notifications get 503
	events   []event
	lastBeat time.Time
}

func newReceiver(t *testing.T, l *lab.Lab) *receiver {
	t.Helper()
	remote := l.Site("remote")
	r := &receiver{at: netip.AddrPortFrom(clients(remote), 8080).String()}
	listener, err := remote.Clients().Listen("tcp", r.at)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /hook", r.hook)
	mux.HandleFunc("GET /beat", func(http.ResponseWriter, *http.Request) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.lastBeat = time.Now()
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	done := make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	t.Cleanup(func() {
		_ = server.Close()
		if err := <-done; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})
	return r
}

func (r *receiver) hook(w http.ResponseWriter, q *http.Request) {
	var e event
	err := json.NewDecoder(q.Body).Decode(&e)
	r.mu.Lock()
	defer r.mu.Unlock()
	e.accepted = err == nil && !r.down && e.Node != r.rejects
	r.events = append(r.events, e)
	if !e.accepted {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func (r *receiver) setDown(down bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = down
}

func (r *receiver) rejectNode(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rejects = name
}

// find returns the events that match.
func (r *receiver) find(match func(event) bool) (list []event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.events {
		if match(e) {
			list = append(list, e)
		}
	}
	return list
}

// accepted returns the accepted events with a cause and state.
func (r *receiver) accepted(cause, state string) []event {
	return r.find(func(e event) bool { return e.accepted && e.Cause == cause && e.State == state })
}

// count returns a check that exactly n events with a cause and state were accepted.
func (r *receiver) count(n int, cause, state string) func() error {
	return func() error {
		if len(r.accepted(cause, state)) == n {
			return nil
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		return fmt.Errorf("expected %s %s %d times, received %+v", cause, state, n, r.events)
	}
}

// beatAfter returns a check that a heartbeat arrived later than a time.
func (r *receiver) beatAfter(then time.Time) func() error {
	return func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.lastBeat.Before(then) {
			return fmt.Errorf("no heartbeat for %s", time.Since(r.lastBeat))
		}
		return nil
	}
}

// notified is a cluster whose nodes send notifications and heartbeats to a receiver.
type notified struct {
	*lab.Lab
	r    *receiver
	a, b *lab.Node // the first and the second by name: a sends if it can
}

func newNotified(t *testing.T) notified {
	t.Helper()
	topology := lab.Default()
	topology.Silent = true
	// The tests kill a node beside the dead load balancers of its site. If the others take that for the loss of the
	// site, it must return by itself all the same, or its alarm stays.
	topology.Return = "{policy: hold, hold: 0s, after_site_loss: same}"
	l := lab.New(t, topology)
	r := newReceiver(t, l)
	l.Configure(func(top *lab.Topology) {
		top.Extra = fmt.Sprintf("alarms: {webhook: \"http://%s/hook\", heartbeat: \"http://%s/beat\", heartbeat_every: 1s}\n", r.at, r.at)
	})
	for _, n := range l.Nodes() {
		n.Launch()
	}
	l.Eventually(20*time.Second, l.Answers(steered, "203.0.113.10"))
	l.Eventually(20*time.Second, calm(l))
	return notified{Lab: l, r: r, a: l.Node("edge-a1"), b: l.Node("edge-b1")}
}

// cityDown stops all load balancers of the active metro.
func (c notified) cityDown() {
	c.Site("city-a").KillBalancers()
	c.Site("city-b").KillBalancers()
}

func (c notified) cityUp() {
	c.Site("city-a").HealBalancers()
	c.Site("city-b").HealBalancers()
}

// TestAlarmsAreSentOnce sends notifications to a real receiver: one node sends each alarm of the cluster. If it is
// killed or rejected before the receiver accepts the alarm, the next node sends it.
func TestAlarmsAreSentOnce(t *testing.T) {
	tier.System(t)
	t.Parallel()
	c := newNotified(t)
	r := c.r
	c.cityDown()
	c.Eventually(20*time.Second, r.count(1, "down", "raised"))
	if text := r.accepted("down", "raised")[0].Alarm; !strings.Contains(text, "shop is down") {
		t.Errorf("the alarm has the text %q", text)
	}
	c.cityUp()
	c.Eventually(20*time.Second, r.count(1, "down", "cleared"))
	c.Steady(3*time.Second, func() error {
		return errors.Join(r.count(1, "down", "raised")(), r.count(1, "down", "cleared")())
	})

	t.Run("sender killed before delivery", func(t *testing.T) {
		r.setDown(true)
		c.cityDown()
		var tried event // perhaps a failover before the outage
		c.Eventually(20*time.Second, func() error {
			rejected := r.find(func(e event) bool { return !e.accepted })
			if len(rejected) == 0 {
				return errors.New("the receiver has not rejected an event yet")
			}
			tried = rejected[0]
			return nil
		})
		sender := c.Node(tried.Node)
		sender.Kill9()
		r.setDown(false)
		c.Eventually(40*time.Second, r.count(2, "down", "raised"))
		c.Eventually(20*time.Second, func() error {
			same := r.find(func(e event) bool { return e.accepted && e.ID == tried.ID })
			if len(same) != 1 || same[0].Node == tried.Node {
				return fmt.Errorf("expected %+v once from another node, received %+v", tried, same)
			}
			return nil
		})
		c.cityUp()
		c.Eventually(20*time.Second, r.count(2, "down", "cleared"))
		sender.Start()
		c.Eventually(20*time.Second, calm(c.Lab))
		c.Steady(3*time.Second, r.count(2, "down", "raised"))
	})

	t.Run("sender rejected", func(t *testing.T) {
		r.rejectNode("edge-a1")
		c.cityDown()
		c.Eventually(70*time.Second, r.count(3, "down", "raised"))
		c.Eventually(20*time.Second, r.count(1, "edge-a1/receivers", "raised"))
		r.rejectNode("")
		c.cityUp()
		c.Eventually(20*time.Second, r.count(3, "down", "cleared"))
		c.Steady(3*time.Second, r.count(3, "down", "raised"))
		c.a.Kill9() // otherwise, edge-a1 would try again only after 10 minutes
		c.a.Start()
		c.Eventually(20*time.Second, calm(c.Lab))
	})

	t.Run("heartbeat", func(t *testing.T) {
		c.Eventually(20*time.Second, r.beatAfter(time.Now()))
		c.Node("edge-r1").Kill9() // the receiver at its site still works
		c.a.Kill9()
		c.Eventually(20*time.Second, func() error {
			if r.beatAfter(time.Now().Add(-4*time.Second))() == nil {
				return errors.New("there are heartbeats without a quorum")
			}
			return nil
		})
		c.Steady(time.Second, c.Answers(steered, "203.0.113.10", c.b))
		c.Node("edge-r1").Start()
		c.Eventually(20*time.Second, r.beatAfter(time.Now()))
		c.a.Start()
		c.Eventually(20*time.Second, calm(c.Lab))
	})
	verified(t, c.Lab)
}

// TestNotificationSurvivesItsSender kills the node that sends notifications right after a failover, and then right after
// an outage: the next node sends both, once.
func TestNotificationSurvivesItsSender(t *testing.T) {
	tier.System(t)
	t.Parallel()
	c := newNotified(t)
	c.r.rejectNode("edge-a1") // so that it is always killed before delivery, also on a slow machine
	c.Site("city-a").KillBalancers()
	c.Eventually(20*time.Second, c.Answers(steered, "203.0.113.20"))
	c.a.Kill9()
	toldOnce := func() error { // alone, or with the failure of the site
		told := c.r.find(func(e event) bool {
			return e.accepted && strings.Contains(e.Alarm, "shop failed over from city-a to city-b")
		})
		if len(told) != 1 {
			return fmt.Errorf("expected one notification of the failover, received %+v", told)
		}
		return nil
	}
	c.Eventually(40*time.Second, toldOnce)

	c.a.Start()
	c.Site("city-b").KillBalancers()
	c.Eventually(20*time.Second, alarmed(c.a, "down", "shop is down"))
	c.a.Kill9()
	c.Eventually(40*time.Second, c.r.count(1, "down", "raised"))
	c.Site("city-b").HealBalancers() // first, as the return to city-a would be another failover
	c.Eventually(40*time.Second, c.r.count(1, "down", "cleared"))
	c.Site("city-a").HealBalancers()
	c.r.rejectNode("")
	c.a.Start()
	c.Eventually(20*time.Second, calm(c.Lab))
	c.Steady(3*time.Second, func() error {
		return errors.Join(toldOnce(), c.r.count(1, "down", "raised")())
	})
	verified(t, c.Lab)
}
