package plan

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Only a rescue goes on without an answer, because it stops nothing that works.
func TestTrialComesBeforeTheFence(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare func(*world)
		kind    Kind
		answer  error
		want    string
	}{
		"a failed rescue":                {withFiles, Failover, errors.New("no pack"), "obstacle: uploads at remote: node edge-r2 can't restore that state: no pack"},
		"a rescue without the processor": {withFiles, Failover, restorer.ProcessorError("no avx"), "\nuploads at remote: node edge-r2 can't start"},
		"an untested processor":          {withFiles, Failover, restorer.ErrProcessorUntested, "\nuploads at remote: node edge-r2 may lack its processor"},
		"a planned run without it":       {withFiles, Switchover, restorer.ProcessorError("no avx"), "obstacle: uploads at remote: node edge-r2 can't start a test machine"},
		"a run in place without it":      {inPlace(withFiles), Failover, restorer.ProcessorError("no avx"), "\nuploads at city-a: node edge-a can't start a test machine with its processor, but the run shuts"},

		"a silent rescue":       {withFiles, Failover, restorer.ErrNoAnswer, "\nuploads at remote: node edge-r2 was asked"},
		"a silent planned run":  {withFiles, Switchover, restorer.ErrNoAnswer, "obstacle: uploads at remote: node edge-r2 was asked"},
		"a silent run in place": {inPlace(withFiles), Failover, restorer.ErrNoAnswer, "obstacle: uploads at city-a: node edge-a was asked"},
	} {
		t.Run(name, func(t *testing.T) {
			texts := []string{""}
			w := simulate(t, schedule{engine: database.MariaDB}, tt.prepare, func(ctx context.Context, w *world) {
				w.locked(func() { w.vault.untried = tt.answer })
				texts = append(texts, w.checkTexts(ctx, Request{Plan: "p", Kind: tt.kind})...)
			})
			w.expect(t, texts, tt.want)
		})
	}
}

func TestRescueAvoidsDamagedStates(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
		var intact uint64
		w.locked(func() {
			states := w.vault.states["uploads"]
			last := states[len(states)-1]
			intact, w.vault.lostFrom = uint64(len(states)-1), uint64(len(states))
			w.vault.states["uploads"] = append(states, last, last)
		})
		run := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepProtect })
		if found := run.Restores[0].Serial; found != intact {
			t.Errorf("found the state %d, expected %d", found, intact)
		}
	})
	w.expect(t, nil)
}

// reply gives a command for the question of a run once it has one that matches.
func (w *world) reply(ctx context.Context, id, action string, matches func(Question) bool) (run Run) {
	for end := time.Now().Add(time.Minute); run.Question == nil || !matches(*run.Question); time.Sleep(tick) {
		all, _ := readRecords(ctx, w.console().cluster)
		if run, _ = all.findAny(id); past(end) {
			w.locked(func() { w.violate("the run is %s at %s, and asks %+v", run.State, run.Step, run.Question) })
			return run
		}
	}
	if err := w.console().Command(ctx, Command{Run: id, Action: action, Question: run.Question, Author: "ann", User: policy.User{Name: "ann"}}); err != nil {
		w.locked(func() { w.violate("%s: %v", action, err) })
	}
	time.Sleep(5 * time.Second)
	return run
}

func anyQuestion(Question) bool { return true }

func (w *world) stateOf(ctx context.Context, id string) State {
	all, _ := readRecords(ctx, w.console().cluster)
	run, _ := all.findAny(id)
	return run.State
}

func TestDeclinedRestoreEndsNoRun(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withFiles), func(ctx context.Context, w *world) {
		w.locked(func() { w.vault.slowUntil = time.Now().Add(time.Hour) })
		copying := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepProtect })
		for _, c := range []struct {
			action      string
			first, next State
		}{{"abort", Running, RolledBack}, {"confirm", Replaced, Running}} {
			next, err := w.console().Start(ctx, Request{Plan: "p", Kind: Failover, Author: "ann", Reason: "again"})
			w.reply(ctx, next.ID, c.action, anyQuestion)
			if first, second := w.stateOf(ctx, copying.ID), w.stateOf(ctx, next.ID); err != nil || first != c.first || second != c.next {
				t.Errorf("after %s, the runs are %s and %s (%v), expected %s and %s", c.action, first, second, err, c.first, c.next)
			}
		}
	})
	w.expect(t, nil)
}

func TestRestoreInPlaceAsksAfterAFailedHook(t *testing.T) {
	for action, result := range map[string]func(Run) bool{
		"abort":   func(r Run) bool { return r.State == RolledBack },
		"confirm": func(r Run) bool { return r.Step == StepProtect },
	} {
		var texts []string
		w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
			r := w.console()
			for _, n := range w.nodes {
				n.process.runner.host.exec = func(p bounded.Program, ctx context.Context) (string, error) {
					if p.Argv[0] == "pause" {
						return "", errors.New("exit status 1")
					}
					return n.process.exec(p, ctx)
				}
			}
			run, _ := r.Start(ctx, Request{Plan: "p", Kind: Failover, Author: "ann", Reason: "a mistake"})
			w.reply(ctx, run.ID, "confirm", anyQuestion)
			w.locked(func() {
				if !w.sites["city-a"].Writable() {
					w.violate("the database is fenced before the answer")
				}
			})
			asked := w.reply(ctx, run.ID, action, func(q Question) bool { return len(q.Statements) > 0 })
			texts = slices.Concat(asked.Question.Consequences(), asked.Question.Sentences())
			w.followUntil(ctx, run, result)
		})
		w.expect(t, texts, "Warning: pause city-a: exit status 1", "the application at city-a accepts no writes (hooks.fence has failed since")
	}
}

func TestQuestionNamesTheTimes(t *testing.T) {
	at := time.Date(2026, 12, 16, 14, 5, 0, 0, time.UTC)
	q := Question{Losses: []policy.Loss{
		{Object: "wikidb", Condition: policy.LossEarlierTime, Since: at, OtherDay: true, Hours: 23},
		{Object: "uploads", Condition: policy.LossEarlierPoint, Since: at.Add(-5 * time.Minute)},
	}}
	for _, want := range []string{"wikidb after 2026-12-16 14:05:00, which gives up about 23 hours", "uploads is 5m older than wikidb"} {
		if found := strings.Join(q.Consequences(), "\n"); !strings.Contains(found, want) {
			t.Errorf("found no %q in\n%s", want, found)
		}
	}
}
