package database

import (
	"fmt"
	"slices"
	"strings"
)

// Observed is a member of a database at a moment, as far as it matters for the choice of the primary.
type Observed struct {
	Name  string // in errors: the site, the address or the DSN file of the member
	Login Login  // set by Observe
	Err   error  // nil if the member has answered; otherwise the fields below are ignored
	// Primary reports whether the server does not replicate. A caller that needs a server for writes
	// leaves it false while the server is read-only or fenced.
	Primary bool
	// ID is the same for members that lead to the same server; "" if the server is not identified.
	ID string

	// serverID identifies the server in replication, and sourceID the server from which it receives
	// changes. They are "" if the engine does not report them.
	serverID, sourceID string
}

// NoPrimaryError is the error of CurrentPrimary if none of the members that have answered is a primary.
type NoPrimaryError struct {
	Failed []Observed // members that have not answered
}

func (e *NoPrimaryError) Error() string {
	if len(e.Failed) == 0 {
		return "no member accepts writes: all are replicas, read-only or fenced"
	}
	return "no reachable member accepts writes: " + failures(e.Failed)
}

// AmbiguousError is the error of CurrentPrimary if there are several primaries, or if there may be.
type AmbiguousError struct {
	Primaries []string // names, in the order of the members
	// Replica names a member that follows none of the members that have answered; "" if there are several Primaries.
	Replica string
	Failed  []Observed // members that have not answered
}

func (e *AmbiguousError) Error() string {
	if e.Replica != "" {
		return fmt.Sprintf("the server of %s accepts writes, but that of %s replicates from an unreachable server: %s", e.Primaries[0], e.Replica, failures(e.Failed))
	}
	return fmt.Sprintf("the servers of %s and %s both accept writes: make the former primary read-only, or stop it", e.Primaries[0], e.Primaries[1])
}

func failures(failed []Observed) string {
	var texts []string
	for _, o := range failed {
		texts = append(texts, o.Name+": "+o.Err.Error())
	}
	return strings.Join(texts, "; ")
}

// CurrentPrimary returns the only primary among the members of a database. It never guesses: the error
// is a *NoPrimaryError or an *AmbiguousError. A member that has not answered does not count as a
// primary, unless a replica may be following it.
func CurrentPrimary(members []Observed) (Observed, error) {
	var primaries, failed []Observed
	var names []string
	for _, o := range members {
		switch {
		case o.Err != nil:
			failed = append(failed, o)
		case o.Primary && !slices.ContainsFunc(primaries, o.SameServer):
			primaries, names = append(primaries, o), append(names, o.Name)
		}
	}
	switch {
	case len(primaries) == 0:
		return Observed{}, &NoPrimaryError{failed}
	case len(primaries) > 1:
		return Observed{}, &AmbiguousError{Primaries: names, Failed: failed}
	}
	for _, replica := range members {
		isSource := func(o Observed) bool { return o.serverID == replica.sourceID }
		if len(failed) > 0 && replica.sourceID != "" && !slices.ContainsFunc(members, isSource) {
			return Observed{}, &AmbiguousError{names, replica.Name, failed}
		}
	}
	return primaries[0], nil
}

// Follows reports whether a member receives the changes of another member. It is false if the engine does not report that.
func (o Observed) Follows(other Observed) bool {
	return o.Err == nil && o.sourceID != "" && o.sourceID == other.serverID
}

// Replicates reports whether a member is known to receive the changes of any server.
func (o Observed) Replicates() bool { return o.sourceID != "" }

// SameServer reports whether two members are known to lead to the same server.
func (o Observed) SameServer(other Observed) bool { return o.ID != "" && o.ID == other.ID }
