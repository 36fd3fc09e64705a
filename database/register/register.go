package register

import (
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// State says which members of a pair may have acknowledged commits that the other lacks.
type State uint8

// The states of a register.
const (
	Unknown State = iota // either member: a new group knows nothing about the past
	Free                 // neither: both have all acknowledged commits
	Claimed              // the member at Site, which runs alone
)

// Token identifies a value of a register. Each change renews it, and none is used twice.
type Token struct {
	Generation uint64 `json:"generation"` // of the Raft group
	// Group is random. The generations start again when all voters have lost their data.
	Group uint64 `json:"group"`
	Index uint64 `json:"index"` // of the change in the Raft log
}

// String returns a text that no other token has.
func (t Token) String() string { return fmt.Sprintf("%d.%x.%d", t.Generation, t.Group, t.Index) }

// Register is the value that Raft replicates for one database.
type Register struct {
	State State `json:"state"`
	// Site has the member that runs alone, or the primary at the release.
	Site  policy.SiteID `json:"site,omitempty"`
	Token Token         `json:"token"`
	// Started identifies the start of the replica at the release; "" if a restart loses nothing. A claim keeps
	// it, because the replica can restart before it is promoted.
	Started string `json:"started,omitempty"`
	// Pending reports that Site was claimed as a replica whose promotion can't be canceled.
	Pending bool `json:"pending,omitempty"`
	// Holder is the ID of a run in the hold of a database, and "" in all other registers.
	Holder string `json:"holder,omitempty"`
}

// Kind is the kind of a change.
type Kind uint8

// The kinds of changes.
const (
	Read          Kind = iota // changes nothing
	Claim                     // lets a member run alone, if it has all acknowledged commits
	Release                   // frees the register, if its token is unchanged
	Force                     // lets a member run alone, because a run has fenced the others or an operator accepts the loss
	CompareAndSet             // is Force if the token is unchanged
)

// Change is a proposal for a register.
type Change struct {
	Database string `json:"database"`
	Kind     Kind   `json:"kind"`
	// Site has the member that is claimed, or the primary of a release.
	Site policy.SiteID `json:"site,omitempty"`
	// Token is that of the register before a release began, or before a CompareAndSet.
	Token Token `json:"token,omitzero"`
	// Started identifies the start of the replica that is claimed or released; "" if a primary is claimed.
	Started string `json:"started,omitempty"`
	// Pending belongs to a Claim, and Holder to a CompareAndSet: see Register.
	Pending bool   `json:"pending,omitempty"`
	Holder  string `json:"holder,omitempty"`
}

// ErrRefused is the error of a change that the register does not allow.
var ErrRefused = errors.New("the register refuses")

// Apply returns the register after a change, with the token next. The error wraps ErrRefused.
func (r Register) Apply(c Change, next Token) (Register, error) {
	switch {
	case c.Kind == Read:
		return r, nil
	case (c.Kind == Release || c.Kind == CompareAndSet) && c.Token != r.Token:
		return r, fmt.Errorf("%w: it has changed since it was read", ErrRefused)
	case c.Kind == Release && r.Pending && c.Site != r.Site:
		return r, fmt.Errorf("%w: the promotion of %s can still take effect", ErrRefused, r.Site)
	case c.Kind == Release:
		return Register{State: Free, Site: c.Site, Token: next, Started: c.Started}, nil
	case c.Kind == Force, c.Kind == CompareAndSet:
		return Register{State: Claimed, Site: c.Site, Token: next, Holder: c.Holder}, nil
	case c.Kind != Claim:
		return r, fmt.Errorf("%w: found a change of kind %d, expected at most %d", ErrRefused, c.Kind, CompareAndSet)
	case r.State == Unknown:
		return r, fmt.Errorf("%w: the pair was not in sync since the voters formed their group", ErrRefused)
	case r.State == Claimed && r.Site != c.Site:
		return r, fmt.Errorf("%w: %s runs alone", ErrRefused, r.Site)
	case r.restarted(c):
		return r, fmt.Errorf("%w: %s has restarted, and may have deleted transactions that it had confirmed", ErrRefused, c.Site)
	}
	return Register{State: Claimed, Site: c.Site, Token: next, Started: r.Started, Pending: r.Pending || c.Pending}, nil
}

// restarted reports whether a claim names the replica of the release, and that has started again since.
func (r Register) restarted(c Change) bool {
	if r.Started == "" || r.Started == c.Started {
		return false
	}
	isReplica := c.Started != ""
	wasReplica := r.State == Free && r.Site != c.Site
	return isReplica || wasReplica
}
