package zones

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// maxProblems limits the errors and the warnings of a zone.
const maxProblems = 50

// place is a line in a file of a zone.
type place struct {
	file uint16
	line uint32
}

// report collects the errors and warnings of a zone.
type report struct {
	files    []string
	errors   []located
	warnings []located
	rejected bool // errors holds only the reason given to reject
}

type located struct {
	place
	text string
	host string // see policy.Problem
}

func (r *report) addFile(name string) uint16 {
	r.files = append(r.files, name) // at most maxIncludes, and the main file
	return uint16(len(r.files) - 1)
}

func (r *report) errorf(at place, format string, args ...any) {
	r.errors = append(r.errors, located{place: at, text: fmt.Sprintf(format, args...)})
}

func (r *report) warnf(at place, format string, args ...any) {
	r.warn(located{place: at, text: fmt.Sprintf(format, args...)})
}

func (r *report) warn(l located) {
	if len(r.warnings) <= maxProblems {
		r.warnings = append(r.warnings, l)
	}
}

// reject replaces all errors by an error that makes them irrelevant.
func (r *report) reject(at place, format string, args ...any) {
	r.errors = r.errors[:0]
	r.errorf(at, format, args...)
	r.rejected = true
}

// full reports whether the rest of the zone need not be read.
func (r *report) full() bool { return r.rejected || len(r.errors) >= maxProblems }

// problems sorts the findings in the order of the files.
func (r *report) problems(found []located) policy.Problems {
	slices.SortStableFunc(found, func(a, b located) int {
		return cmp.Or(cmp.Compare(a.file, b.file), cmp.Compare(a.line, b.line))
	})
	var ps policy.Problems
	for i, f := range found {
		if i == maxProblems {
			ps = append(ps, policy.Problem{File: r.files[0], Text: fmt.Sprintf("and more: only the first %d are shown", maxProblems)})
			break
		}
		ps = append(ps, policy.Problem{File: r.files[f.file], Line: int(f.line), Text: f.text, Host: f.host})
	}
	return ps
}
