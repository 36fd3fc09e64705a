package rollover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
)

// Parent is the result of comparing the DS records at the parent with the keys.
type Parent string

// The results of the comparison.
const (
	ParentUnknown  Parent = "unknown"  // the parent has never answered
	ParentNoDS     Parent = "no-ds"    // resolvers treat the zone as unsigned
	ParentMatches  Parent = "matches"  // a DS record refers to a listed key
	ParentMismatch Parent = "mismatch" // validating resolvers reject the zone
)

// Action is a step that an operator takes.
type Action string

// The steps of a rollover, and those around it.
const (
	SetDS        Action = "set-ds"    // make Status.DS the only DS record at the parent
	RemoveDS     Action = "remove-ds" // the zone is no longer signed
	MoveToFront  Action = "move-to-front"
	RemoveKey    Action = "remove-key"
	AwaitServers Action = "await-servers" // those in Status.Lagging have not confirmed the last step
)

// Step is the next step of a rollover.
type Step struct {
	Action Action    `json:"action"`
	Key    uint16    `json:"key,omitzero"` // its tag
	From   time.Time `json:"from,omitzero" doc:"earliest time of the step; absent if it can be taken now"`
}

// Status is the state of the keys of a zone on one node.
type Status struct {
	Zone    string    `json:"zone"`
	Keys    []uint16  `json:"keys,omitzero" doc:"key tags; the first key signs the answers"`
	Changed time.Time `json:"changed" doc:"last change of the list of keys"`
	DS      string    `json:"ds,omitzero" doc:"DS record of the first key"`
	Parent  Parent    `json:"parent" doc:"unknown, no-ds, matches or mismatch, in the last answer of the parent"`
	Error   string    `json:"error,omitzero" doc:"why the last query to the parent failed"`
	Lagging []string  `json:"lagging,omitzero" doc:"nodes and secondaries that lack the last change of the list, or do not answer"`
	Next    Step      `json:"next,omitzero"`
}

// Status returns the status without Error.
func (s State) Status(now time.Time) Status {
	status := Status{Zone: s.Zone, Changed: s.Changed, Parent: s.parent(), Lagging: s.Lagging, Next: s.next()}
	if !now.Before(status.Next.From) {
		status.Next.From = time.Time{}
	}
	for _, k := range s.Keys {
		status.Keys = append(status.Keys, k.Tag())
	}
	if len(s.Keys) > 0 {
		ds := s.Keys[0].record(s.Zone).ToDS(dns.SHA256)
		status.DS = fmt.Sprintf("%s DS %d %d %d %s", s.Zone, ds.KeyTag, ds.Algorithm, ds.DigestType, strings.ToUpper(ds.Digest))
	}
	return status
}

func (s State) parent() Parent {
	switch {
	case !s.DSKnown:
		return ParentUnknown
	case len(s.DS) == 0:
		return ParentNoDS
	case s.mismatch():
		return ParentMismatch
	}
	return ParentMatches
}

// next returns the next step, or the zero value if none is needed.
func (s State) next() Step {
	if len(s.Keys) == 0 {
		if len(s.DS) > 0 {
			return Step{Action: RemoveDS}
		}
		return Step{}
	}
	first, others := s.Keys[0], s.Keys[1:]
	setDS := Step{SetDS, first.Tag(), first.Propagated}
	switch {
	case s.mismatch():
		return Step{Action: SetDS, Key: first.Tag()}
	case s.DelaysNextStep():
		return Step{Action: AwaitServers}
	case len(s.DS) > 0 && !s.hasDS(first.PublicKey) && !slices.ContainsFunc(others, s.waits):
		return setDS
	case len(others) == 0 && s.parent() == ParentNoDS:
		// Caches must not have unsigned answers any more.
		return Step{SetDS, first.Tag(), s.AnswerCache.expiry(later(s.Changed, s.Spread))}
	case len(others) == 0:
		return Step{}
	}
	if i := slices.IndexFunc(others, s.waits); i >= 0 {
		return Step{MoveToFront, others[i].Tag(), others[i].Propagated}
	}
	old := others[len(others)-1]
	if s.hasDS(old.PublicKey) {
		return setDS
	}
	return Step{RemoveKey, old.Tag(), later(old.SignaturesExpire, old.DSExpires)}
}

// waits reports whether a key is published ahead of its use. A node that began with several keys
// has no history of them, so the DS records decide.
func (s State) waits(k Key) bool {
	switch {
	case !k.SignaturesExpire.IsZero(): // it has signed, and is retired
		return false
	case !k.Propagated.IsZero(): // it was added after the first keys
		return true
	}
	hadDS := s.hasDS(k.PublicKey) || !k.DSExpires.IsZero()
	return !hadDS
}

// Alarms returns an alarm for each zone that validating resolvers reject because of its DS records.
func Alarms(all []Status) (alarms []policy.AlarmStatus) {
	for _, s := range all {
		if s.Parent != ParentMismatch {
			continue
		}
		advice := "list the key of that DS record in dnssec.keys, or replace the record at the parent"
		if len(s.Keys) == 0 {
			advice = "restore dnssec in the configuration, or remove the DS record at the parent"
		}
		alarms = append(alarms, policy.AlarmStatus{
			Code: policy.AlarmZoneDSMismatch, Severity: policy.Critical, Cause: "ds/" + s.Zone, Shared: true,
			Title:   "the DS record of " + s.Zone + " matches no key",
			Effect:  "validating resolvers reject all answers of the zone",
			Remedy:  advice,
			Command: "pharos zone status " + s.Zone,
		})
	}
	return alarms
}
