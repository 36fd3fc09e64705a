package replication

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/store"
)

// Awaited is a former source whose last files a copy may lack.
type Awaited struct {
	Store string `json:"store"`
	Site  string `json:"site"`
	// After is the time from which files that were written to the store may be missing; zero if it was never copied.
	After time.Time `json:"after,omitzero"`
}

// awaited returns Status.Awaited.
func (d Dataset) awaited(s State, source string) []Awaited {
	var list []Awaited
	for _, l := range d.Stores() {
		if after, used := s.Collected[l.Name]; used && l.Name != source {
			list = append(list, Awaited{l.Name, l.Site, after})
		}
	}
	return list
}

// AwaitedFiles describes the files that a copy may lack although it is complete: those of an earlier source that no run has
// reached since the service left it. clock formats a time.
func (s Status) AwaitedFiles(clock func(time.Time) string) (remarks []string) {
	for _, a := range s.Awaited {
		if a.After.Before(s.Direction.Since) {
			files := policy.FilesAfter(a.Site, a.After, clock)
			remarks = append(remarks, fmt.Sprintf("%s may still lack the %s: they follow when a copy reaches that site, unless they become conflicts", s.Dataset, files))
		}
	}
	return remarks
}

// LateFiles returns the remarks about Findings.Arrived and Findings.Missing, or none.
func (s Status) LateFiles() (remarks []string) {
	if s.Arrived != nil {
		remarks = append(remarks, fmt.Sprintf("%s of %s arrived late from %s: %s", words.Count(s.Arrived.Count, "file"), s.Dataset, s.Target, s.Arrived.Text()))
	}
	if s.Missing != nil {
		verb := words.Plural(s.Missing.Count, "is", "are")
		remarks = append(remarks, fmt.Sprintf("%s of %s from %s %s still missing at %s: %s", words.Count(s.Missing.Count, "file"), s.Dataset, s.Target, verb, s.Source, s.Missing.Text()))
	}
	return remarks
}

// LostChanges returns the remark about the conflicts that the target keeps, or none.
// A run is complete in spite of them, although their changes never reach the source.
func (s Status) LostChanges() []string {
	if !s.HasConflictsIn(s.Target) {
		return nil
	}
	const text = "changes of %s in %s lost a conflict, so %s lacks them: merge all files in %sconflicts/ there, " +
		"and then discard them as 'pharos replication status %[1]s' says"
	return []string{fmt.Sprintf(text, s.Dataset, s.Target, s.Source, store.Folder)}
}

// Doubts returns the warnings for a move to a copy that may differ from its source although its runs are complete, or none.
func (s Status) Doubts() (warnings []string) {
	if s.Unverified != nil { // only full runs read those objects
		const text = "the copy of %s in %s may differ from %s, because the last full run could not verify it (%v): keep the data of both"
		warnings = append(warnings, fmt.Sprintf(text, s.Dataset, s.Target, s.Source, s.Unverified))
	}
	if s.Closed != nil {
		const text = "chmod has closed %s of %s in %s, and the move spreads those modes to all copies: undo it there if the application needs the rights"
		warnings = append(warnings, fmt.Sprintf(text, words.Count(s.Closed.Count, "file"), s.Dataset, s.Target))
	}
	return warnings
}

// FilesBehindRows describes the time span in which a failover to the target brings rows, but not their files.
func (s Status) FilesBehindRows(clock func(time.Time) string) string {
	files := policy.FilesAfter(s.SourceSite, s.LastComplete(), clock)
	return fmt.Sprintf("%s: rows can name %s, which are missing until that site returns", s.Dataset, files)
}

// Following is the state of a dataset that follows a service.
type Following struct {
	Dataset, Service string
	Site             string // of the source
	// Awaited are the former sources that no run reaches, with the earliest time of all copies.
	Awaited []Awaited
}

// Followed returns the datasets that follow a service, from the states of all copies.
func Followed(all []Status) []Following {
	var list []Following
	for _, first := range all {
		if first.Service == "" || slices.ContainsFunc(list, func(f Following) bool { return f.Dataset == first.Dataset }) {
			continue
		}
		copies := slices.DeleteFunc(slices.Clone(all), func(s Status) bool { return s.Dataset != first.Dataset })
		now := slices.MaxFunc(copies, func(a, b Status) int { return a.Direction.Since.Compare(b.Direction.Since) })
		f := Following{Dataset: now.Dataset, Service: now.Service, Site: now.SourceSite}
		for _, a := range now.Awaited {
			reached := false
			for _, s := range copies {
				if after, used := s.Collected[a.Store]; used && after.Before(a.After) {
					a.After = after
				}
				currentCopy := s.Target == a.Store && !now.Direction.newer(s.Direction)
				complete := !s.CompleteTo.IsZero() && s.Troubled.IsZero()
				reached = reached || currentCopy && complete
			}
			if !reached {
				f.Awaited = append(f.Awaited, a)
			}
		}
		list = append(list, f)
	}
	return list
}

// Text describes the state without the name of the dataset. clock formats a time.
func (f Following) Text(clock func(time.Time) string) string {
	text := "copied from " + f.Site
	for _, a := range f.Awaited {
		text += "; " + policy.FilesAfter(a.Site, a.After, clock) + " are not copied yet"
	}
	return text
}

// Fact returns the state for the summary.
func (f Following) Fact() policy.DatasetStatus {
	s := policy.DatasetStatus{Dataset: f.Dataset, Service: policy.ServiceID(f.Service), Source: policy.SiteID(f.Site), Awaited: map[policy.SiteID]time.Time{}}
	for _, a := range f.Awaited {
		s.Awaited[policy.SiteID(a.Site)] = a.After
	}
	return s
}
