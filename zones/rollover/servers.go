package rollover

import (
	"slices"
	"time"
)

// Server is another node or a secondary, with the keys that it has for a zone.
type Server struct {
	Name string
	// Tags has the tags of its published keys. The key that signs its answers is the first.
	Tags  []uint16
	Known bool // the server has answered now, or is reachable and has reported its keys lately
}

// WithServers returns the state after all other servers of the zone were compared with this node. Until the
// last of them has a step, resolvers get the former records there, so the waiting times start only then.
// A server without an answer may have lost a step. It delays the next step, but restarts no wait.
func (s State) WithServers(servers []Server, now time.Time) State {
	var lagging []string
	behind := false
	for _, server := range servers {
		lacksStep := server.Known && !s.isFollowedBy(server)
		if lacksStep || !server.Known {
			lagging = append(lagging, server.Name)
		}
		behind = behind || lacksStep
	}
	if s.Spreading && lagging == nil {
		s = s.restartWaits(now)
	}
	s.Spreading, s.Lagging = behind || s.Spreading && lagging != nil, lagging
	return s
}

// AwaitsServers reports whether some servers of the zone have not confirmed the last step.
func (s State) AwaitsServers() bool { return s.Spreading || len(s.Lagging) > 0 }

// DelaysNextStep reports whether a step with the keys waits for servers. A zone with one key in use
// has no such step.
func (s State) DelaysNextStep() bool {
	if !s.AwaitsServers() {
		return false
	}
	return s.Spreading || len(s.Keys) > 1 || s.parent() == ParentNoDS
}

// isFollowedBy reports whether a server has taken the last step of this node, or a later one. It must not
// sign with a retired key, and must publish the keys that wait, or else the first key.
func (s State) isFollowedBy(server Server) bool {
	waiting := false
	for place := 1; place < len(s.Keys); place++ {
		at := slices.Index(server.Tags, s.Keys[place].Tag())
		signsWithRetired := s.isRetired(place) && at == 0
		lacksWaiting := !s.isRetired(place) && at < 0
		if signsWithRetired || lacksWaiting {
			return false
		}
		waiting = waiting || !s.isRetired(place)
	}
	return waiting || len(s.Keys) == 0 || slices.Contains(server.Tags, s.Keys[0].Tag())
}

// isRetired reports whether the key at a place has signed the answers, and no longer does.
func (s State) isRetired(place int) bool {
	return place > 0 && !s.Keys[place].SignaturesExpire.IsZero()
}

// restartWaits returns the state with a new start for the waiting times that have run since the last change.
func (s State) restartWaits(now time.Time) State {
	s.Keys, s.Spread = slices.Clone(s.Keys), now
	for i := range s.Keys {
		k := &s.Keys[i]
		if k.Propagated.After(s.Changed) {
			k.Propagated = s.KeyCache.expiry(now)
		}
		if k.SignaturesExpire.After(s.Changed) {
			k.SignaturesExpire = s.AnswerCache.expiry(now)
		}
	}
	return s
}
