package decide

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/policy"
)

const challenge = "_acme-challenge.example."

// withTextKeys returns the state of a node at which the keys a and b share a name.
func withTextKeys(self policy.NodeID) (*State, time.Time) {
	cfg := bigConfig(1)
	cfg.Self, cfg.TextKeys = self, map[string][]string{challenge: {"a", "b"}}
	return upState(cfg)
}

func applyUpdate(s *State, now time.Time, key string, changes ...policy.TextChange) ([]policy.Entry, error) {
	Step(s, Tick{}, now)
	entries, err := s.UpdateEntries(policy.Update{Key: key, Changes: changes}, now)
	Step(s, Ordered(entries), now)
	return entries, err
}

func addText(value string) policy.TextChange {
	return policy.TextChange{Action: policy.AddText, Name: challenge, Value: value}
}

// Updates of two keys reach two nodes, which exchange their entries at once. The answer is that of a
// simple model, an order stays in force, and the entries are bounded.
func TestUpdatesFollowTheirModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x, now := withTextKeys("x")
		y, _ := withTextKeys("y")
		order, err := x.PreviewOrder(policy.Order{Kind: policy.KindOverride, Key: "all", Override: &policy.Override{Site: "city-b"}, Author: "ann", Reason: "test"}, now)
		if err != nil {
			t.Fatal(err)
		}
		Step(x, Ordered(order.Entries), now)
		answers, digest := x.rev.Answers, x.rev.Digest
		model := map[string]map[string]time.Time{"a": {}, "b": {}} // the expiry of each value
		for range 40 {
			now = now.Add(rapid.SampledFrom([]time.Duration{time.Millisecond, time.Second, 13 * time.Hour}).Draw(t, "pause"))
			for _, values := range model {
				maps.DeleteFunc(values, func(_ string, expiry time.Time) bool { return !now.Before(expiry) })
			}
			key := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "key")
			next, full := maps.Clone(model[key]), false
			var changes []policy.TextChange
			for range rapid.SampledFrom([]int{1, 2, 30}).Draw(t, "changes") {
				c := addText(fmt.Sprint(rapid.IntRange(0, 200).Draw(t, "value")))
				switch rapid.IntRange(0, 40).Draw(t, "action") {
				case 20:
					c.Action, c.Value = policy.DeleteTexts, ""
					clear(next)
				case 21, 22, 23:
					c.Action = policy.DeleteText
					delete(next, c.Value)
				default:
					next[c.Value] = now.Add(24 * time.Hour)
				}
				changes, full = append(changes, c), full || len(next) > 25
			}
			here, there := x, y
			if rapid.Bool().Draw(t, "at y") {
				here, there = y, x
			}
			entries, err := applyUpdate(here, now, key, changes...)
			if errors.Is(err, policy.ErrTooManyTexts) != full {
				t.Fatalf("error %v with %d values", err, len(next))
			}
			Step(there, Merged(entries), now)
			if !full {
				model[key] = next
			}
			want := slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(model["a"])), maps.Keys(model["b"])))))
			for _, s := range []*State{x, y} {
				if diff := cmp.Diff(want, s.rev.Records[challenge].Texts); diff != "" {
					t.Fatal(diff)
				}
			}
		}
		if slots := len(x.entriesOfKind(policy.KindText)); slots > 2*2*policy.MaxTexts || !maps.Equal(answers, x.rev.Answers) {
			t.Fatalf("%d entries, and the answers %v", slots, x.rev.Answers)
		}
		if x.rev.Digest != digest {
			t.Fatal("the values have changed the digest that runs compare")
		}
	})
}

func (s *State) entriesOfKind(kind policy.Kind) []policy.Entry {
	return slices.DeleteFunc(slices.Collect(maps.Values(s.entries)), func(e policy.Entry) bool { return e.Kind != kind })
}

func TestUpdatesOnBothSidesOfAPartition(t *testing.T) {
	x, now := withTextKeys("x")
	y, _ := withTextKeys("y")
	deleteAll := policy.TextChange{Action: policy.DeleteTexts, Name: challenge}
	old, _ := applyUpdate(x, now, "a", addText("old"))
	Step(y, Merged(old), now)

	// y deletes the old value later than x has replaced it.
	fromX, _ := applyUpdate(x, now.Add(time.Second), "a", deleteAll, addText("of x"))
	fromY, _ := applyUpdate(y, now.Add(2*time.Second), "a", deleteAll, addText("of y"))
	Step(x, Merged(fromY), now.Add(3*time.Second))
	Step(y, Merged(fromX), now.Add(3*time.Second))
	for _, s := range []*State{x, y} {
		if diff := cmp.Diff([]string{"of x", "of y"}, s.rev.Records[challenge].Texts); diff != "" {
			t.Error(diff)
		}
	}
}

func TestValuesEndWithoutAnEvent(t *testing.T) {
	s, now := withTextKeys("x")
	_, _ = applyUpdate(s, now, "a", addText("of a"))
	_, _ = applyUpdate(s, now, "b", addText("of b"))
	cfg := *s.ix.cfg
	cfg.TextKeys = map[string][]string{challenge: {"b"}}
	fx := Step(s, Reconfigured{&cfg}, now)
	if diff := cmp.Diff([]string{"of b"}, fx.Revision.Records[challenge].Texts); diff != "" {
		t.Errorf("without the key a: %s", diff)
	}
	if want := now.Add(24 * time.Hour); !s.orders.nextChange.Equal(want) {
		t.Fatalf("the next change is at %v, expected %v", s.orders.nextChange, want)
	}
	if fx := Step(s, Tick{}, s.orders.nextChange); fx.Revision == nil || fx.Revision.Records != nil {
		t.Errorf("after the expiry: %v", fx.Revision)
	}
}
