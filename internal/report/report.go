package report

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/cluster"
)

// Evidence is the input of a page.
type Evidence struct {
	Cluster string        `json:"cluster"`
	Entries []SignedEntry `json:"entries" doc:"the run, then earlier drills of its plan, the newest first"`
	Group   bool          `json:"group,omitzero" doc:"the entries are the runs of a group instead"`
}

// SignedEntry is an entry as nodes store it.
type SignedEntry struct {
	Sealed []byte `json:"sealed" doc:"the entry with its signatures"`
	Key    []byte `json:"key" doc:"the public key that has signed it"`
}

// entry is a decoded SignedEntry.
type entry struct {
	*cluster.Sealed
	key ed25519.PublicKey
}

// Select returns the entries for the page of a run or a drill, in their order; nil if it is not stored.
func Select(id string, stored []*cluster.Sealed) []*cluster.Sealed {
	runs := map[*cluster.Sealed]run{}
	var subject *cluster.Sealed
	for _, s := range stored {
		r, err := decodeRun(s.Entry)
		if err != nil {
			continue
		}
		runs[s] = r
		if r.ID == id && (subject == nil || r.Drill == nil) { // a drill can't hide a run
			subject = s
		}
	}
	if subject == nil {
		return nil
	}
	drills := slices.DeleteFunc(slices.Clone(stored), func(s *cluster.Sealed) bool { return !runs[subject].follows(runs[s]) })
	slices.SortFunc(drills, func(a, b *cluster.Sealed) int { return newerFirst(runs[a], runs[b]) })
	return slices.Insert(drills[:min(len(drills), maxDrills)], 0, subject)
}

// SelectGroup returns the entries for the page of the run of a group, in their order; nil if none is stored.
func SelectGroup(id string, stored []*cluster.Sealed) (runs []*cluster.Sealed) {
	position := map[*cluster.Sealed]int{}
	for _, s := range stored {
		if r, err := decodeRun(s.Entry); err == nil && r.position() >= 0 && r.Group.ID == id {
			runs, position[s] = append(runs, s), r.position()
		}
	}
	slices.SortFunc(runs, func(a, b *cluster.Sealed) int { return position[a] - position[b] })
	return runs
}

// Render returns the page. It is ASCII, and has no control characters but line feeds.
func Render(e Evidence) ([]byte, error) {
	entries, err := e.decode()
	if err != nil {
		return nil, err
	}
	sections, err := e.describe(entries)
	if err != nil {
		return nil, err
	}
	return writeHTML(e, sections, entries), nil
}

// describe returns the content of the report.
func (e Evidence) describe(entries []entry) (_ []Section, err error) {
	runs := make([]run, len(entries))
	for i, one := range entries {
		runs[i], err = decodeRun(one.Entry)
		if err != nil {
			return nil, err
		}
	}
	if e.Group {
		return groupSections(e.Cluster, runs)
	}
	return runSections(e.Cluster, runs)
}

func (e Evidence) decode() ([]entry, error) {
	if len(e.Entries) == 0 {
		return nil, errors.New("found no signed entries, expected that of a run")
	}
	list := make([]entry, len(e.Entries))
	for i, signed := range e.Entries {
		sealed, err := cluster.DecodeSealed(signed.Sealed)
		if err != nil {
			return nil, fmt.Errorf("entry %d is damaged: %w", i+1, err)
		}
		list[i] = entry{sealed, signed.Key}
	}
	return list, nil
}
