package decide

import (
	"encoding/json"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"

	"github.com/google/go-cmp/cmp"
)

// ofEveryKind returns an entry of each kind, and one of an unknown kind.
func ofEveryKind(now time.Time) []policy.Entry {
	epoch := policy.Stamp{Wall: now.UnixMilli() - 1000, Node: "other"}
	move := policy.Move{
		Service: "s0000", Number: 2, Set: []policy.EndpointID{"10.1.0.0"}, Cause: "10.0.0.0 (city-a) is down", Start: now,
		History: []policy.EndpointHistory{{Endpoint: "10.0.0.0", Left: now, Returned: now, FailedReturns: 2, SiteLoss: true, Ramp: true, Percent: 30}},
	}
	inside := move
	inside.Override, inside.OverrideKey = epoch, "service/s0000"
	return []policy.Entry{
		{Kind: policy.KindOverride, Key: "name/s0000.example.", Value: encodeValue(policy.Override{Site: "city-b", TTL: time.Minute})},
		{Kind: policy.KindOverride, Key: "service/s0000", Value: []byte(`{"addresses":["10.1.0.0","2001:db8::1"],"keep_other":true,"unlisted":true}`)},
		{Kind: policy.KindOverride, Key: "all", Value: encodeValue(policy.Override{Site: "city-a"})},
		{Kind: policy.KindDrain, Key: "site/city-a", Value: encodeValue(policy.Drain{})},
		{Kind: policy.KindDrain, Key: "endpoint/s0000/city-b", Value: encodeValue(policy.Drain{})},
		{Kind: policy.KindDrain, Key: "vip/10.0.0.0/32", Value: encodeValue(policy.Drain{})},
		{Kind: policy.KindActiveMetro, Key: "s0000", Value: encodeValue(policy.ActiveMetro{Metro: "far"})},
		{Kind: policy.KindSiteLost, Key: "city-b"},
		{Kind: policy.KindReturn, Key: "s0000", Value: encodeValue(policy.ReturnOrder{To: "city-a"})},
		{Kind: policy.KindGate, Key: "freeze", Value: encodeValue(policy.Gate{Open: true})},
		{Kind: policy.KindAck, Key: "margin"},
		{Kind: policy.KindRejoin, Key: "edge-b"},
		{Kind: policy.KindBlock, Key: "edge/city-b"},
		{Kind: policy.KindMove, Key: moveKey(&move), Rank: 2, Value: encodeValue(move)},
		{Kind: policy.KindMove, Key: moveKey(&inside), Rank: 2, Value: encodeValue(inside)},
		{Kind: policy.KindOverrideEnd, Key: epoch.String(), Value: encodeValue(policy.OverrideEnd{Override: "service/s0000"})},
		{Kind: policy.KindOverride, Key: "name/vpn.example.", Value: []byte(`{"addresses":["192.0.2.9"],"plain":true}`)},
		{Kind: policy.KindText, Key: "a/t.example./other/0", Expires: now.Add(time.Hour), Value: encodeValue(policy.Text{Key: "a", Name: "t.example."})},
		{Kind: policy.KindSent, Key: "margin", Value: encodeValue(policy.Sent{Since: now, Cleared: true})},
		{Kind: policy.KindAudit, Key: "other/7c1f/1", Value: []byte("\x01\x00")},
		{Kind: "of-tomorrow", Key: "service/s0000", Value: []byte(`{"weight":7}`)},
	}
}

// FuzzEntryValue merges a signed entry with an arbitrary value, as another release or a faulty peer
// may send it. It must neither cause a panic nor an empty answer. An unreadable entry has no
// effect, and a restart gives the same answers.
func FuzzEntryValue(f *testing.F) {
	for _, e := range ofEveryKind(epochStart) {
		f.Add(string(e.Kind), e.Key, []byte(e.Value), e.Rank, epochStart.UnixMilli(), int64(0), false)
		f.Add(string(e.Kind), e.Key, []byte(e.Value), e.Rank, epochStart.UnixMilli(), int64(60_000), true)
	}
	cfg := threeSites(bigConfig(1))
	cfg.Services[0].Return = policy.Return{Policy: policy.ReturnRamp, Over: time.Hour}
	cfg.Drills, cfg.Rules = true, []policy.Rule{{Name: "freeze", GateOpen: true}}
	alone, _ := upState(bigConfig(1))
	ofThree, _ := Start(cfg, Stored{LastServed: epochStart}, epochStart)
	receiveFromPeers(ofThree, 1, epochStart, func(States) {})
	f.Fuzz(func(t *testing.T, kind, key string, value []byte, rank uint64, wall, lasts int64, deleted bool) {
		if min(wall, wall+lasts) < minMillis || max(wall, wall+lasts) > maxMillis {
			return // cluster rejects it
		}
		if rank == math.MaxUint64 {
			return // no move can replace the highest one, and no service fails over that often
		}
		e := policy.Entry{
			Kind: policy.Kind(kind), Key: key, Value: value, Rank: rank, Deleted: deleted, Author: "ann", Reason: "test",
			Stamp: policy.Stamp{Wall: wall, Node: "other"},
		}
		if lasts != 0 {
			e.Expires = time.UnixMilli(wall + lasts)
		}
		_ = OrderText([]policy.Entry{e})
		applyUnreadable(t, alone.fork(), Ordered{e}, e)
		applyUnreadable(t, ofThree.fork(), Merged{e}, e)
		for _, s := range []*State{alone, ofThree} {
			started, _ := Start(s.ix.cfg, Stored{Entries: []policy.Entry{e}, LastServed: epochStart}, epochStart)
			checkAnswers(t, started, epochStart)
		}
	})
}

// applyUnreadable applies an entry to a serving state and lets a day pass.
func applyUnreadable(t *testing.T, s *State, event Event, e policy.Entry) {
	t.Helper()
	now, name := epochStart, s.names()[0]
	before, had := s.answerText(s.rev.Answers[name]), s.entries[e.EntryKey()]
	fx := Step(s, event, now)
	checkAnswers(t, s, now)
	if got := s.answerText(s.rev.Answers[name]); got != before && !readable(e) {
		t.Errorf("an entry that can't be read changes %s to %s", before, got)
	}
	stored := s.entries[e.EntryKey()]
	if e.Supersedes(had) && !cmp.Equal(stored, e) && !stored.Supersedes(e) && !slices.Contains(fx.Drop, e.EntryKey()) {
		t.Errorf("it is neither kept, dropped nor replaced; held is %+v", stored)
	}
	for range 10 {
		if !fx.Wake.IsZero() && !fx.Wake.After(now) {
			t.Fatalf("at %s it asks to be told the time at %s", now, fx.Wake)
		}
		if fx.Wake.IsZero() || fx.Wake.Sub(now) > 24*time.Hour {
			break
		}
		now = fx.Wake
		fx = Step(s, Tick{}, now)
	}
	now = now.Add(24 * time.Hour)
	Step(s, Tick{}, now)
	checkAnswers(t, s, now)
	var all []policy.Entry
	for _, e := range s.entries {
		all = append(all, e)
	}
	again, _ := Start(s.ix.cfg, Stored{Entries: all, LastServed: now}, now)
	if again.rev.Digest != s.rev.Digest {
		t.Errorf("a start with the same entries answers %s, want %s", again.answerText(again.rev.Answers[name]), s.answerText(s.rev.Answers[name]))
	}
}

// readable reports whether this release knows the kind and the format of an entry. For some kinds,
// the key has all information.
func readable(e policy.Entry) bool {
	switch e.Kind {
	case policy.KindDrain, policy.KindSiteLost, policy.KindRejoin, policy.KindBlock:
		return true
	case policy.KindOverride, policy.KindActiveMetro, policy.KindReturn, policy.KindGate, policy.KindMove, policy.KindOverrideEnd, policy.KindAck, policy.KindSent:
		return len(e.Value) == 0 || json.Valid(e.Value)
	}
	return false
}

// checkAnswers checks that each name has addresses in its answer, unless an order prevents this and
// an alarm reports it.
func checkAnswers(t *testing.T, s *State, now time.Time) {
	t.Helper()
	for _, name := range s.names() {
		a := s.rev.Answers[name]
		addresses := 0
		for _, c := range a.Choices {
			for _, m := range slices.Concat(c.A, c.AAAA) {
				addresses += len(m.Addrs)
			}
		}
		x, err := s.Explain(policy.Query{Name: name}, now)
		if err != nil {
			t.Errorf("explain %s: %v", name, err)
		}
		if (a.Fail || addresses == 0) && x.Rule != "no endpoint" {
			t.Errorf("%s is answered %s by %s", name, s.answerText(a), x.Rule)
		}
		if _, err := json.Marshal(x); err != nil {
			t.Error(err)
		}
	}
	if _, err := json.Marshal(s.Status(now)); err != nil {
		t.Error(err)
	}
}
