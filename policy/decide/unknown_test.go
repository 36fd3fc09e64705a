package decide

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func peerEntry(kind policy.Kind, key, value string, ms int64) policy.Entry {
	return policy.Entry{Kind: kind, Key: key, Value: []byte(value), Author: "ann", Stamp: policy.Stamp{Wall: epochStart.UnixMilli() + ms, Node: "edge-b"}}
}

func TestUnknownObjectsAreStoredButNotApplied(t *testing.T) {
	var crowd policy.Override
	for i := range policy.MaxAddresses + 1 {
		crowd.Addresses = append(crowd.Addresses, netip.AddrFrom4([4]byte{192, 0, byte(i >> 8), byte(i)}))
	}
	for _, e := range []policy.Entry{
		peerEntry("of-tomorrow", "service/s0000", `{"site":"city-b"}`, 1),
		peerEntry(policy.KindOverride, "service/s0000", `{"site":"new"}`, 1),
		peerEntry(policy.KindOverride, "service/new", `{"site":"city-b"}`, 1),
		peerEntry(policy.KindOverride, "service/s0000", string(encodeValue(crowd)), 1),
		peerEntry(policy.KindDrain, "site/new", `{}`, 1),
		peerEntry(policy.KindSiteLost, "new", ``, 1),
		peerEntry(policy.KindActiveMetro, "s0000", `{"metro":"new"}`, 1),
		peerEntry(policy.KindActiveMetro, "new", `{"metro":"far"}`, 1),
		peerEntry(policy.KindReturn, "s0000", `{"to":"new"}`, 1),
		peerEntry(policy.KindGate, "new", `{"open":false}`, 1),
	} {
		s, _ := upState(bigConfig(1))
		before := s.rev.Digest
		Step(s, Merged{e}, epochStart)
		if _, stored := s.entries[e.EntryKey()]; !stored || s.rev.Digest != before {
			t.Errorf("%s %s %.30s: stored: %t, answer %.60s, expected no change", e.Kind, e.Key, e.Value, stored, s.answerText(s.rev.Answers[s.names()[0]]))
		}
	}
}

// A service that has failed over must not fall back because the next failover names a new metro.
func TestFailoverToAnUnknownMetroKeepsTheService(t *testing.T) {
	cfg := bigConfig(1)
	cfg.Sites[1].Metro = "far"
	s, _ := upState(cfg)
	Step(s, Merged{peerEntry(policy.KindActiveMetro, "s0000", `{"metro":"far"}`, 1)}, epochStart)
	Step(s, Merged{peerEntry(policy.KindActiveMetro, "s0000", `{"metro":"new"}`, 2)}, epochStart)
	restarted, _ := Start(cfg, Stored{Entries: slices.Collect(maps.Values(s.entries)), LastServed: epochStart}, epochStart)
	for _, s := range []*State{s, restarted} {
		if got := s.Status(epochStart).Services[0]; got.ActiveMetro != "far" || got.Names[0].A[0] != "10.1.0.0" {
			t.Errorf("found %v in metro %s, expected 10.1.0.0 in far", got.Names[0].A, got.ActiveMetro)
		}
	}
}

// The next move copies the history of this move, which JSON can read but not write.
func TestMoveThatCannotBeEncoded(t *testing.T) {
	s, _ := upState(bigConfig(1))
	const history = `[{"endpoint":"10.1.0.0","left":"2020-01-01T00:00:00+24:00"}]`
	e := peerEntry(policy.KindMove, moveKey(&policy.Move{Service: "s0000"}), fmt.Sprintf(`{"service":"s0000","number":9,"set":["gone"],"history":%s}`, history), 1)
	e.Rank = 9
	if fx := Step(s, Merged{e}, epochStart); len(fx.Store) != 1 || fx.Store[0].Rank != 10 {
		t.Errorf("found %v, expected a move that replaces it", fx.Store)
	}
	checkAnswers(t, s, epochStart)
}
