package rollover

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Changes reports whether a list differs from the published keys.
func (s State) Changes(next []PublicKey) bool { return !slices.Equal(s.PublicKeys(), next) }

// Removes reports whether a list lacks a published key. Check then needs a recent answer of the parent.
func (s State) Removes(next []PublicKey) bool {
	return slices.ContainsFunc(s.Keys, func(k Key) bool { return !slices.Contains(next, k.PublicKey) })
}

// Check returns an error if validating resolvers could reject answers after a change to another
// list of keys. An empty list removes dnssec.
func (s State) Check(next []PublicKey, now time.Time) error {
	switch {
	case len(s.Keys) == 0, s.mismatch() && slices.ContainsFunc(next, s.hasDS): // nothing validates yet
		return nil
	case len(next) == 0 && len(s.DS) > 0:
		return errors.New("dnssec is removed, but the parent has a DS record: remove that record first")
	case len(next) > 0:
		if err := s.checkFirst(next[0], now); err != nil {
			return err
		}
	}
	for place, k := range s.Keys {
		switch {
		case slices.Contains(next, k.PublicKey):
		case s.hasDS(k.PublicKey):
			return fmt.Errorf("key %d is removed, but the DS record at the parent refers to it: replace that record first", k.Tag())
		case len(next) > 0 && place == 0:
			return fmt.Errorf("key %d is removed, but it still signs the answers: move key %d to the front first", k.Tag(), next[0].Tag())
		case len(next) > 0 && s.AwaitsServers() && s.isRetired(place):
			return fmt.Errorf("key %d is removed, but %s may still sign with it: %s", k.Tag(), laggards(s.Lagging), awaitServers)
		case len(next) > 0 && now.Before(k.SignaturesExpire) && k.SignaturesExpire.After(k.DSExpires):
			return fmt.Errorf("key %d is removed, but resolvers may have answers with its signatures: %s", k.Tag(), wait(k.SignaturesExpire, now))
		case now.Before(k.DSExpires):
			return fmt.Errorf("key %d is removed, but resolvers may have its DS record: %s", k.Tag(), wait(k.DSExpires, now))
		}
	}
	return nil
}

// CheckStart is Check for a node that starts. If it was down for longer than the TTL of the DNSKEY
// records, the other nodes may have taken several steps. Its former keys are then the greater risk.
func (s State) CheckStart(next []PublicKey, lastServed, now time.Time) error {
	if now.After(s.KeyCache.expiry(lastServed)) {
		return nil
	}
	if s.Removes(next) && !s.DSKnown {
		return errors.New("a key is removed, but the parent has never answered a query for its DS records")
	}
	return s.Check(next, now)
}

// checkFirst returns an error unless all resolvers can validate the signatures of a key.
func (s State) checkFirst(key PublicKey, now time.Time) error {
	switch place := slices.Index(s.PublicKeys(), key); {
	case place < 0:
		return fmt.Errorf("key %d is first, but it is not published yet: append it to the running list first", key.Tag())
	case place > 0 && s.AwaitsServers() && !s.isRetired(place):
		return fmt.Errorf("key %d is first, but %s may not publish it yet: %s", key.Tag(), laggards(s.Lagging), awaitServers)
	case place > 0 && now.Before(s.Keys[place].Propagated):
		return fmt.Errorf("key %d is first, but resolvers may have the DNSKEY records without it: %s", key.Tag(), wait(s.Keys[place].Propagated, now))
	}
	return nil
}

const awaitServers = "wait until all servers are reachable and have the running list, and then for the TTL"

func laggards(names []string) string {
	if len(names) == 0 {
		return "other servers"
	}
	return words.And(names)
}

func wait(until, now time.Time) string {
	until = until.Add(time.Second - 1).Truncate(time.Second)
	return fmt.Sprintf("wait until %s UTC (%s)", until.UTC().Format(time.DateTime), words.Duration(until.Sub(now)))
}
