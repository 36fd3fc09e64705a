package disk

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
)

// The keys and values of the database, which is a journal:
//
//	"entry" NUL kind NUL key   cluster.Sealed
//	"health" NUL target        policy.HealthEntry (JSON)
//	"stamp"                    time when the node last served (RFC 3339)
//	"incarnation"              of the last start (8 bytes, big endian)
//	"chain"                    name of the node's audit chain
//	"refilling"                exists while the node copies entries from its peers
//	"keys"                     current and former public keys by node (JSON, keys in base64)
//	"events"                   events of the last day that the node has seen (JSON)
//	"charts"                   values of the dashboard's charts (gob, because JSON has no unknown number)
//	"clock"                    last jump of the clock, and last time at which it was trusted (JSON)
const (
	// ConfigurationFile is a copy of the last confirmed configuration.
	ConfigurationFile = "configuration.json"
	// KeyHistoryFile has the public keys of signed zones, with the times of their rollovers.
	KeyHistoryFile = "dnssec-keys.json"

	DatabaseFile = "state.db"
)

const (
	prefixEntry    = "entry\x00"
	prefixHealth   = "health\x00"
	keyStamp       = "stamp"
	keyIncarnation = "incarnation"
	keyChain       = "chain"
	keyKeys        = "keys"
	keyRefilling   = "refilling"
	keyEvents      = "events"
	keyCharts      = "charts"
	keyHours       = "hours"
	keyClock       = "clock"
	keySignOuts    = "sign-outs"
)

// contents are the contents of the database, as the batch that writes them.
type contents struct {
	batch
	lost []string // keys of the values with a wrong checksum or format, sorted, with spaces for NUL
}

// batch is the input of a transaction.
type batch struct {
	forget  map[policy.EntryKey]bool // entries to remove, before entries are written
	entries map[policy.EntryKey]*cluster.Sealed
	kinds   map[policy.Kind]int // number of entries of each kind
	health  map[policy.TargetID]policy.HealthEntry
	stamp   time.Time // zero leaves the stored stamp
	marks   Marks     // zero fields leave the stored marks
}

func newBatch() batch {
	return batch{
		forget: map[policy.EntryKey]bool{}, entries: map[policy.EntryKey]*cluster.Sealed{},
		kinds: map[policy.Kind]int{}, health: map[policy.TargetID]policy.HealthEntry{},
	}
}

func (b batch) clone() batch {
	b.forget, b.entries = maps.Clone(b.forget), maps.Clone(b.entries)
	b.kinds, b.health = maps.Clone(b.kinds), maps.Clone(b.health)
	return b
}

// drop removes an entry, here and in the file. A new entry may follow: the entry in the file may be
// void and still have a later stamp.
func (b *batch) drop(k policy.EntryKey) {
	if b.entries[k] != nil {
		b.kinds[k.Kind]--
	}
	delete(b.entries, k)
	b.forget[k] = true
}

// put adds an entry, unless the batch has a later entry with its key.
func (b *batch) put(s *cluster.Sealed) {
	k := s.Entry.EntryKey()
	old, ok := b.entries[k]
	if !ok {
		b.kinds[k.Kind]++
	}
	if !ok || !old.Beats(s) {
		b.entries[k] = s
	}
}

// add adds the changes of a later batch.
func (b *batch) add(next *batch) {
	for k := range next.forget {
		b.drop(k)
	}
	for _, s := range next.entries {
		b.put(s)
	}
	maps.Copy(b.health, next.health)
	if !next.stamp.IsZero() {
		b.stamp = next.stamp
	}
	b.marks.update(next.marks)
}

// count returns the number of changes, without the stamp.
func (b *batch) count() int {
	n := len(b.entries) + len(b.forget) + len(b.health)
	if !b.marks.empty() {
		n++
	}
	return n
}

func dbKey(k policy.EntryKey) string { return prefixEntry + string(k.Kind) + "\x00" + k.Key }

// openStore opens a database with os.O_RDONLY or os.O_RDWR, and reads all of it.
func openStore(path string, flag int) (*journal, contents, error) {
	c := contents{batch: newBatch()}
	j, values, err := openJournal(path, flag)
	if err != nil {
		return nil, c, err
	}
	lostEntry := false
	for key, value := range values {
		if value == nil || !c.read(key, value) {
			c.lost = append(c.lost, strings.ReplaceAll(key, "\x00", " "))
			j.compactAt = 0 // or the next start would report the same damage
			lostEntry = lostEntry || strings.HasPrefix(key, prefixEntry)
		}
	}
	slices.Sort(c.lost)
	if lostEntry { // it may have been a failover: without a stamp, the node waits for its peers
		c.stamp = time.Time{}
	}
	return j, c, nil
}

// read adds a value of the database, and reports whether it is valid.
func (c *contents) read(key string, value []byte) bool {
	switch {
	case strings.HasPrefix(key, prefixEntry):
		s, err := cluster.DecodeSealed(value)
		if err != nil || dbKey(s.Entry.EntryKey()) != key {
			return false
		}
		c.put(s)
	case strings.HasPrefix(key, prefixHealth):
		var h policy.HealthEntry
		if json.Unmarshal(value, &h) != nil {
			return false
		}
		c.health[h.Target] = h
	case key == keyStamp:
		return c.stamp.UnmarshalText(value) == nil
	default:
		c.marks.read(key, value)
	}
	return true
}

// records returns the records that apply the batch to a database with some entries.
func (b *batch) records(stored map[policy.EntryKey]*cluster.Sealed) (records, error) {
	var r records
	for k := range b.forget {
		r.put(dbKey(k), nil)
	}
	for k, s := range b.entries {
		if old := stored[k]; old == nil || b.forget[k] || !old.Beats(s) {
			r.put(dbKey(k), s.Bytes())
		}
	}
	for _, h := range b.health {
		text, err := json.Marshal(&h)
		if err != nil {
			return nil, fmt.Errorf("health of %s: %w", h.Target, err)
		}
		r.put(prefixHealth+string(h.Target), text)
	}
	if !b.stamp.IsZero() {
		r.put(keyStamp, b.stamp.UTC().AppendFormat(nil, time.RFC3339Nano))
	}
	b.marks.write(&r)
	return r, nil
}

// rebuildStore replaces the database at path by a new file with the contents c.
func rebuildStore(path string, c *batch) (*journal, error) {
	r, err := c.records(nil)
	if err != nil {
		return nil, err
	}
	return createJournal(path, r)
}
