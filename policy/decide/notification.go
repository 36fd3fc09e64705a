package decide

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// syncWithin is the time after a start in which a node waits for the entries of other sites before it
// sends notifications.
const syncWithin = 30 * time.Second

// Notified returns the last notification about each alarm, by the alarm's key.
func (s *State) Notified() map[string]policy.Sent {
	sent := map[string]policy.Sent{}
	for key, e := range s.entries {
		if key.Kind != policy.KindSent || e.Deleted {
			continue
		}
		if v, ok := decodeValue[policy.Sent](e); ok {
			sent[key.Key] = v
		}
	}
	return sent
}

// SendsNotifications reports whether this node sends the notifications of the cluster. This is the
// first reachable node by name that is not exposed and whose receivers work. Nodes at lost sites come
// last, because other nodes ignore their records of sent notifications. After a start, the node first
// exchanges entries with the other sites, because they may have sent its notifications in the meantime.
func (s *State) SendsNotifications(now time.Time) bool {
	if s.ix.exposed(s.ix.self) || len(s.unsyncedSites()) > 0 && now.Before(s.started.Add(syncWithin)) {
		return false
	}
	rank := func(n int, failing bool) int {
		switch site := s.ix.nodes[n].site; {
		case site >= 0 && s.IsLost(s.ix.sites[site].ID):
			return 2
		case failing:
			return 1
		}
		return 0
	}
	own := 0
	if s.ix.self >= 0 {
		own = rank(s.ix.self, s.notifier.Failing)
	}
	for n := range s.peers {
		if n == s.ix.self || !s.peers[n].reachable || s.ix.exposed(n) {
			continue
		}
		if c := cmp.Compare(rank(n, s.peers[n].vote.CannotNotify), own); c < 0 || c == 0 && s.ix.nodes[n].ID < s.ix.cfg.Self {
			return false
		}
	}
	return true
}

// recordSent stores that receivers were notified.
func (st *step) recordSent(list Delivered) {
	for _, key := range slices.Sorted(maps.Keys(list)) {
		st.writeEntry(policy.KindSent, key, list[key])
	}
}

// ackStatus returns the acknowledgments of alarms that have lasted since then. The next alarm with the same key is new. That of
// a conflict ends the alarm, so it remains.
func (s *State) ackStatus() []policy.AckStatus {
	list := []policy.AckStatus{}
	for _, e := range s.ordersOfKind(policy.KindAck) {
		if strings.HasPrefix(e.Key, "conflict/") || !s.endedSince(e) {
			list = append(list, policy.AckStatus{Key: e.Key, Author: e.Author, Reason: e.Reason, Given: e.Stamp.Time()})
		}
	}
	return list
}

// endedSince reports whether an acknowledged alarm, or all alarms of an acknowledged group such as "down", have ended since.
func (s *State) endedSince(ack policy.Entry) bool {
	ended := false
	for key, e := range s.entries {
		if key.Kind != policy.KindSent || key.Key != ack.Key && !strings.HasPrefix(key.Key, ack.Key+"/") {
			continue
		}
		if v, _ := decodeValue[policy.Sent](e); !v.Cleared {
			return false
		}
		ended = ended || e.Stamp.Compare(ack.Stamp) > 0
	}
	return ended
}
