package plan

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// records are the stored entries of all runs.
type records struct {
	runs      []Run                 // the oldest first
	requested []Run                 // not among runs; the oldest first
	approvals map[string][]Approval // by run
	bypasses  []Bypass
	commands  map[string]stamped
	primaries map[string]replicaset.Primary // by database
}

type stamped struct {
	Command
	stamp policy.Stamp
}

// readRecords returns the stored entries, which the caller must not change. It skips invalid entries, and those of a later release.
func readRecords(ctx context.Context, c Cluster) (records, error) {
	list, err := c.Entries(ctx)
	if c.decoded == nil || err != nil {
		return new(decodedEntries).records(list), err
	}
	return c.decoded.records(list), nil
}

// decodedEntries has the result of the last read. Each run reads all entries several times a second, and a group has many runs.
type decodedEntries struct {
	mu    sync.Mutex
	byKey map[policy.EntryKey]*decodedEntry
	last  records
	count int // of the entries in last
}

type decodedEntry struct {
	policy.Entry
	value any // nil until decodeOnce
}

// records decodes the entries that have changed since the last call.
func (d *decodedEntries) records(list []policy.Entry) records {
	d.mu.Lock()
	defer d.mu.Unlock()
	same := d.byKey != nil && len(list) == d.count
	if d.byKey == nil {
		d.byKey = map[policy.EntryKey]*decodedEntry{}
	}
	entries := make([]*decodedEntry, len(list))
	for i := range list {
		e := &list[i]
		known := d.byKey[e.EntryKey()]
		sameVersion := known != nil && known.Stamp == e.Stamp && known.Rank == e.Rank
		if !sameVersion || !bytes.Equal(known.Value, e.Value) {
			known, same = &decodedEntry{Entry: *e}, false
			d.byKey[e.EntryKey()] = known
		}
		entries[i] = known
	}
	if !same {
		d.last, d.count = newRecords(entries), len(list)
	}
	return d.last
}

// decodeOnce returns the value of an entry; nil if it is invalid.
func decodeOnce[T any](e *decodedEntry, decode func(policy.Entry, *T) bool) *T {
	if e.value == nil {
		value := new(T)
		if !decode(e.Entry, value) {
			value = nil
		}
		e.value = value
	}
	return e.value.(*T)
}

func newRecords(list []*decodedEntry) records {
	all := records{approvals: map[string][]Approval{}, commands: map[string]stamped{}, primaries: map[string]replicaset.Primary{}}
	var runs []*Run
	for _, e := range list {
		switch e.Kind {
		case policy.KindRun:
			if r := decodeOnce(e, decodeRun); r != nil {
				runs = append(runs, r)
			}
		case policy.KindRunCommand:
			if command := decodeOnce(e, decodeCommand); command != nil {
				all.commands[e.Key] = stamped{*command, e.Stamp}
			}
		case policy.KindApproval:
			if a := decodeOnce(e, decodeApproval); a != nil {
				all.approvals[a.Run] = append(all.approvals[a.Run], *a)
			}
		case policy.KindBypass:
			b := Bypass{entry: e.Entry}
			if e.Value.Decode(&b) == nil {
				all.bypasses = append(all.bypasses, b)
			}
		case policy.KindPrimary:
			all.primaries[e.Key] = replicaset.DecodePrimary(e.Entry)
		}
	}
	slices.SortFunc(runs, func(a, b *Run) int { return cmp.Or(a.Started.Compare(b.Started), cmp.Compare(a.ID, b.ID)) })
	all.runs = slices.Grow(all.runs, len(runs))
	for _, r := range runs {
		if r.State == Requested {
			all.requested = append(all.requested, *r)
		} else {
			all.runs = append(all.runs, *r)
		}
	}
	all.runs, all.requested = slices.Clip(all.runs), slices.Clip(all.requested)
	return all
}

func decodeRun(e policy.Entry, r *Run) bool {
	valid := e.Value.Decode(r) == nil && r.ID == e.Key && r.valid()
	r.Term, r.Version = uint32(e.Rank>>32), uint32(e.Rank) // the next record must exceed the rank
	r.Confirmed = slices.Clip(r.Confirmed)                 // readers append to it
	return valid
}

func decodeCommand(e policy.Entry, c *Command) bool {
	return e.Value.Decode(c) == nil && c.Run == e.Key
}

func decodeApproval(e policy.Entry, a *Approval) bool {
	a.node = e.Stamp.Node
	return e.Value.Decode(a) == nil && a.key() == e.Key && a.User.Name != ""
}

// isAborted reports whether a requested run has a command, which can only be an abort.
func (r records) isAborted(requested Run) bool {
	_, given := r.newCommand(requested)
	return given
}

// freeSuffix returns an end for the IDs of runs, such as "-7f3a", that no run of these plans or groups has.
func (r records) freeSuffix(names []string) string {
	for {
		suffix := "-" + strings.ToLower(rand.Text()[:4])
		if !slices.ContainsFunc(slices.Concat(r.runs, r.requested), func(run Run) bool {
			return slices.ContainsFunc(names, func(name string) bool { return run.ID == name+suffix || run.groupID() == name+suffix })
		}) {
			return suffix
		}
	}
}

// open returns the runs that have not ended.
func (r records) open() []Run {
	return slices.DeleteFunc(slices.Clone(r.runs), func(run Run) bool { return run.State.Final() })
}

// newCommand returns the newest command for a run, and whether the run has not carried it out yet.
func (r records) newCommand(run Run) (stamped, bool) {
	c, given := r.commands[run.ID]
	return c, given && c.stamp.Compare(run.Command) > 0
}

// earlier returns an unfinished run that moves the same services and started before run, or nil.
func (r records) earlier(run Run, cfg Config) *Run {
	for _, other := range r.runs { // the oldest first
		if other.ID == run.ID {
			return nil
		}
		if run.competes(&other, cfg) && !slices.Contains(run.Replaces, other.ID) {
			return &other
		}
	}
	return nil
}

// find returns the run with this ID, or an error.
func (r records) find(id string) (Run, error) {
	i := slices.IndexFunc(r.runs, func(x Run) bool { return x.ID == id })
	if i < 0 {
		return Run{}, refuse(ErrUnknown, "there is no run %s: see pharos plan list", id)
	}
	return r.runs[i], nil
}

// storeRecord stores a value as an entry. With everywhere it waits for all reachable nodes.
func storeRecord(ctx context.Context, c Cluster, kind policy.Kind, key string, value any, rank uint64, author, reason string, everywhere bool) error {
	text, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("%s %s: %w", kind, key, err)
	}
	return c.Store(ctx, policy.Entry{Kind: kind, Key: key, Author: author, Reason: reason, Rank: rank, Value: text}, everywhere)
}
