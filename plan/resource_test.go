package plan

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// queue is a resource that only this file defines: a message queue with a broker at each site.
type queue struct {
	*execution
	*brokers
}

// brokers is the state of the queue in the world.
type brokers struct {
	accepts  map[policy.SiteID]bool
	obstacle string
	changes  []string
}

func (q queue) action(s Step) *action {
	set := func(site policy.SiteID, accepts bool, change string) func(context.Context) error {
		return func(context.Context) error {
			if q.accepts[site] != accepts {
				q.accepts[site], q.changes = accepts, append(q.changes, change+" "+string(site))
			}
			return nil
		}
	}
	is := func(site policy.SiteID, accepts bool, change string) func(context.Context) Condition {
		return func(context.Context) Condition { return Condition{Met: q.accepts[site] == accepts, Change: change} }
	}
	switch source := q.run.From[0]; s {
	case StepFence:
		return &action{[]string{"mail"}, is(source, false, "close"), set(source, false, "close"), func(ctx context.Context) Condition {
			return Condition{Met: set(source, true, "reopen")(ctx) == nil}
		}}
	case StepPromote:
		return &action{objects: []string{"mail"}, check: is(q.run.To, true, promoteChange), apply: set(q.run.To, true, "open")}
	}
	return nil
}

func (q queue) assess(context.Context, policy.Status) (assessment, error) {
	a := assessment{elsewhere: !q.accepts[q.run.To], question: Question{Losses: []policy.Loss{{Object: "mail", Condition: policy.LossNeverCopied}}}}
	if q.obstacle != "" {
		a.obstacles = []words.Obstacle{words.NewObstacle(q.obstacle, "start one")}
	}
	return a, nil
}

// prefer returns the sites in the opposite order.
func (q queue) prefer(_ context.Context, sites []policy.SiteID) []policy.SiteID {
	slices.Reverse(sites)
	return sites
}

func (q queue) close() {}

// TestAnotherResource adds a resource with one line in the table, and without a change of any step.
func TestAnotherResource(t *testing.T) {
	for _, tt := range []struct {
		name    string
		kinds   []Kind
		faults  []fault
		changes []string
		texts   []string // parts of the records
	}{
		{
			name: "there and back", kinds: []Kind{Switchover, Failback},
			changes: []string{"close city-a", "open remote", "close remote", "open city-b"},
			texts:   []string{"orders, mail accepts no writes at city-a, city-b", "orders, mail accepts writes at remote", "orders, mail accepts writes at city-b"},
		},
		{
			name: "rollback", kinds: []Kind{Switchover}, faults: []fault{{call: "fence", number: 1, effect: "stall", site: "remote", length: time.Minute}},
			changes: []string{"close city-a", "reopen city-a"}, texts: []string{"writes were blocked for 40s", "orders at city-a accepts writes again"},
		},
		{
			name: "failover", kinds: []Kind{Failover},
			changes: []string{"close city-a", "open remote"}, texts: []string{"mail: unknown: it was never copied completely"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := &brokers{accepts: map[policy.SiteID]bool{"city-a": true}, obstacle: "mail has no broker at remote"}
			add := func(w *world) {
				w.kinds = append(slices.Clone(resourceKinds), func(x *execution) resource { return queue{x, b} })
			}
			var texts []string
			w := simulate(t, schedule{engine: database.PostgreSQL, faults: tt.faults}, add, func(ctx context.Context, w *world) {
				if f, err := w.console().DryRun(ctx, Request{Plan: "p", Kind: Switchover}); !slices.Contains(lines(f.Obstacles), b.obstacle+": start one") {
					t.Errorf("found the obstacles %q, %v, expected %q", f.Obstacles, err, b.obstacle)
				}
				b.obstacle = ""
				for _, kind := range tt.kinds {
					texts = append(texts, recordTexts(w.execute(ctx, Request{Kind: kind}))...)
				}
			})
			w.expect(t, texts, tt.texts...)
			if diff := cmp.Diff(tt.changes, b.changes); diff != "" {
				t.Errorf("changes of the queue (-want +got):\n%s", diff)
			}
		})
	}
}

// recordTexts returns the result of a run, the evidence of its steps, and its confirmations.
func recordTexts(r Run) []string {
	list := append(r.Accepted().Sentences(), string(r.State)+": "+r.Problem)
	for _, s := range r.Steps {
		list = append(list, string(s.Step)+" "+s.Result+": "+s.Evidence)
	}
	return list
}

// expect fails if the world has a violation, or if a wanted text is not a part of the found texts.
func (w *world) expect(t *testing.T, found []string, wanted ...string) {
	t.Helper()
	if len(w.violations) > 0 {
		t.Fatal(w.report())
	}
	for _, want := range wanted {
		if all := strings.Join(found, "\n"); !strings.Contains(all, want) {
			t.Errorf("found no %q in\n%s", want, all)
		}
	}
}
