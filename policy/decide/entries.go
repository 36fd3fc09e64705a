package decide

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// machine is the author of automatic entries.
const machine = "machine"

// mergeEntry stores e unless an entry with the same key supersedes it or e is obsolete. It reports
// whether e was stored.
func (st *step) mergeEntry(e policy.Entry) bool {
	key := e.EntryKey()
	old, ok := st.entries[key]
	if ok && !e.Supersedes(old) {
		st.detectConflict(old, e)
		return false
	}
	if st.Obsolete(e) {
		st.fx.Drop = append(st.fx.Drop, key)
		return false
	}
	st.entries[key] = withOnlyItsEffect(e)
	if ok {
		st.detectConflict(e, old)
	}
	return true
}

// removeTombstones removes those of the entries that are tombstones, or expired records of drills.
func (st *step) removeTombstones(keys []policy.EntryKey) {
	for _, key := range keys {
		if e, ok := st.entries[key]; ok && e.Deleted {
			delete(st.entries, key)
			st.ordersChanged = true
		} else if key.Kind == policy.KindDrill || key.Kind == policy.KindRunCommand {
			delete(st.entries, key)
		}
	}
}

// replaceEntries replaces all entries and the state that depends on them.
func (st *step) replaceEntries(list []policy.Entry) {
	st.entries = make(map[policy.EntryKey]policy.Entry, len(list))
	for _, e := range list {
		st.observeStamp(e.Stamp, st.now)
		st.mergeEntry(e)
	}
	st.dropObsolete(true)
	st.loadChains()
	st.loadAddresses()
	st.ordersChanged = true
	st.touchAll()
}

// applyEntries merges orders of this node (given) or entries of other nodes. The entries are
// already on disk.
func (st *step) applyEntries(list []policy.Entry, given bool) {
	ends := false
	for _, e := range list {
		st.observeStamp(e.Stamp, st.now)
		old := st.entries[e.EntryKey()]
		if !st.mergeEntry(e) || !e.Kind.Info().Decides {
			continue
		}
		switch e.Kind {
		case policy.KindMove:
			st.followMove(e)
			continue
		case policy.KindAddresses:
			st.followAddresses(e.Key)
			continue
		case policy.KindCopy:
			st.touchCopy(e.Key)
			continue
		case policy.KindText: // it concerns no service
		case policy.KindOverrideEnd:
			st.touchAll()
		case policy.KindRoles:
			st.touchFollowers(e.Key)
		case policy.KindRun:
			before, now := loweredServices(old), loweredServices(st.entries[e.EntryKey()])
			if slices.Equal(before, now) { // as for most records of a run
				continue
			}
			for _, id := range slices.Concat(before, now) {
				st.touchService(id)
			}
		default:
			st.touchScope(orderKinds[e.Kind].scope(e))
			orderKinds[e.Kind].merged(st, e, given)
		}
		st.ordersChanged = true
		endsChain := e.Kind == policy.KindActiveMetro || e.Kind == policy.KindOverride || e.Kind == policy.KindOverrideEnd
		ends = ends || endsChain
	}
	if ends {
		st.dropObsolete(false)
	}
}

// followMove makes a merged move the newest of its chain. If this node can't decode it, the
// previous move stays in effect. This node then writes that move again, because it would be missing
// after a restart.
func (st *step) followMove(e policy.Entry) {
	svc, m := st.decodeMove(e)
	if m == nil {
		st.unreadable[e.Key] = e.Rank
		if last := st.moves[e.Key]; last != nil {
			st.touchService(last.Service)
		}
		return
	}
	delete(st.unreadable, e.Key)
	st.moves[e.Key] = m
	st.touch(svc)
	st.ordersChanged = st.ordersChanged || st.failoverIgnored(m.Service) // see lastEpoch
	if _, ok := st.svcs[svc].inOverride[m.Override]; !ok && m.Override != (policy.Stamp{}) {
		st.svcs[svc].inOverride[m.Override] = chain{move: m}
	}
}

// touchScope touches the services that an order with this scope can affect.
func (st *step) touchScope(scope policy.Scope) {
	if ref, ok := st.ix.resolve(scope); ok && ref.svc >= 0 {
		st.touch(ref.svc)
	} else if scope.Type != "" { // a drain can suspend a drain of any other object
		st.touchAll()
	}
}

func (st *step) touchService(id policy.ServiceID) {
	if i, ok := st.ix.svcOf[id]; ok {
		st.touch(i)
	}
}

// writeEntry stores an automatic entry with the given value; a nil value stays empty.
func (st *step) writeEntry(kind policy.Kind, key string, value any) {
	e := policy.Entry{Kind: kind, Key: key}
	if value != nil {
		e.Value = encodeValue(value)
	}
	st.storeEntry(e)
}

func (st *step) writeMove(m policy.Move) {
	st.moves[moveKey(&m)] = &m
	delete(st.unreadable, moveKey(&m))
	st.storeEntry(policy.Entry{Kind: policy.KindMove, Key: moveKey(&m), Rank: m.Number, Value: encodeValue(m)})
}

// storeEntry adds the author and the stamp to an automatic entry and stores it.
func (st *step) storeEntry(e policy.Entry) {
	e.Author = machine
	e.Stamp = st.newStamp(e.EntryKey(), st.now)
	st.entries[e.EntryKey()] = e
	st.fx.Store = append(st.fx.Store, e)
}

// dropObsolete deletes obsolete entries. At a start, it also deletes the ends of overrides that no
// longer exist.
func (st *step) dropObsolete(start bool) {
	there := map[string]bool{}
	for key, e := range st.entries {
		if key.Kind == policy.KindOverride {
			there[e.Stamp.String()] = true
		}
	}
	var over []policy.EntryKey
	for key, e := range st.entries {
		orphan := start && key.Kind == policy.KindOverrideEnd && !there[key.Key]
		if orphan || st.Obsolete(e) {
			over = append(over, key)
		}
	}
	slices.SortFunc(over, func(a, b policy.EntryKey) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Key, b.Key)) })
	for _, key := range over {
		st.dropEntry(key)
	}
}

// Obsolete reports whether an entry has lost its effect for good, so that it need not be stored or
// merged. This applies to moves of earlier epochs, and to the moves and the end of an override that
// was replaced or cleared or has ended. An entry of an unknown order is not obsolete: the order may
// still arrive.
func (s *State) Obsolete(e policy.Entry) bool {
	switch e.Kind {
	case policy.KindMove:
		svc, rest, _ := strings.Cut(e.Key, "/")
		if inside, ok := strings.CutPrefix(rest, "in/"); ok {
			stamp, err := policy.ParseStamp(inside)
			m, known := decodeValue[policy.Move](e)
			return err == nil && known && s.overrideEnded(m.OverrideKey, stamp)
		}
		epoch, err := policy.ParseStamp(rest)
		return err == nil && epoch.Compare(s.epochOf(policy.ServiceID(svc))) < 0
	case policy.KindOverrideEnd:
		stamp, err := policy.ParseStamp(e.Key)
		f, known := decodeValue[policy.OverrideEnd](e)
		stored, ok := s.entries[policy.EntryKey{Kind: policy.KindOverride, Key: f.Override}]
		replaced := ok && stored.Stamp.Compare(stamp) > 0
		return err == nil && known && replaced
	}
	return false
}

// overrideEnded reports whether the override with this key and stamp has ended or was replaced.
func (s *State) overrideEnded(key string, stamp policy.Stamp) bool {
	if _, fallen := s.entries[policy.EntryKey{Kind: policy.KindOverrideEnd, Key: stamp.String()}]; fallen {
		return true
	}
	stored, ok := s.entries[policy.EntryKey{Kind: policy.KindOverride, Key: key}]
	return ok && stored.Stamp.Compare(stamp) > 0
}

// epochOf returns the current epoch of a service: the stamp of the last order for its active metro,
// or zero.
func (s *State) epochOf(id policy.ServiceID) policy.Stamp {
	e := s.entries[policy.EntryKey{Kind: policy.KindActiveMetro, Key: string(id)}]
	if s.orderedMetro(e) == "" {
		return policy.Stamp{}
	}
	return e.Stamp
}

func (st *step) dropEntry(key policy.EntryKey) {
	if _, ok := st.entries[key]; ok {
		delete(st.entries, key)
		if key.Kind == policy.KindMove {
			delete(st.moves, key.Key)
			delete(st.unreadable, key.Key)
		}
		st.fx.Drop = append(st.fx.Drop, key)
	}
}

// encodeValue returns the JSON of an entry's value. It panics on types that JSON can't represent.
func encodeValue(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic("policy: entry value: " + err.Error())
	}
	return data
}

// decodeValue returns the value of an entry. It reports false if the value is invalid, for example
// because a later release wrote it.
func decodeValue[T any](e policy.Entry) (T, bool) {
	var v T
	if len(e.Value) == 0 {
		return v, true
	}
	return v, e.Value.Decode(&v) == nil
}

// chainKey returns the key of the moves of a service in an epoch ("SERVICE/EPOCH") or within a
// site override ("SERVICE/in/STAMP").
func chainKey(id policy.ServiceID, epoch, override policy.Stamp) string {
	if override != (policy.Stamp{}) {
		return string(id) + "/in/" + override.String()
	}
	return string(id) + "/" + epoch.String()
}

func moveKey(m *policy.Move) string { return chainKey(m.Service, m.Epoch, m.Override) }

// decodeMove returns the move in e and its service. The move is nil if it is invalid or the service
// is not configured.
func (s *State) decodeMove(e policy.Entry) (int, *policy.Move) {
	m, ok := decodeValue[policy.Move](e)
	svc, known := s.ix.svcOf[m.Service]
	if !ok || !known || moveKey(&m) != e.Key || m.Number != e.Rank {
		return 0, nil
	}
	// A return order must be stamped after the exit, and peers must accept that stamp.
	if slices.ContainsFunc(m.History, func(h policy.EndpointHistory) bool { return h.Left.After(policy.Horizon(s.now)) }) {
		return 0, nil
	}
	return svc, &m
}

// loadChains finds the newest move of each chain among the entries.
func (s *State) loadChains() {
	for i := range s.svcs {
		s.svcs[i].main = chain{}
		s.svcs[i].inOverride = map[policy.Stamp]chain{}
	}
	s.moves, s.unreadable = map[string]*policy.Move{}, map[string]uint64{}
	for key, e := range s.entries {
		if key.Kind != policy.KindMove {
			continue
		}
		svc, m := s.decodeMove(e)
		if m == nil {
			s.unreadable[key.Key] = e.Rank
			continue
		}
		s.moves[key.Key] = m
		if m.Override != (policy.Stamp{}) {
			s.svcs[svc].inOverride[m.Override] = chain{move: m}
		} else if m.Epoch == s.epochOf(m.Service) {
			s.svcs[svc].main = chain{move: m}
		}
	}
	for svc := range s.svcs {
		if id := s.ix.services[svc].ID; s.failoverIgnored(id) {
			s.svcs[svc].main = chain{move: s.moves[chainKey(id, s.lastEpoch(id).stamp, policy.Stamp{})]}
		}
	}
}
