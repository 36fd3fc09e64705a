package policy

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Stamp orders the entries of all nodes. It is a hybrid logical clock with the node's name as the
// last criterion, and it is immutable.
type Stamp struct {
	// Wall is in ms since 1970 by the author's clock, but never earlier than a stamp that the
	// author has seen.
	Wall    int64  `json:"wall"`
	Logical uint32 `json:"logical"` // orders the stamps of the same millisecond
	Node    NodeID `json:"node"`
}

// Entry is a replicated record: an operator order, a move, an alarm and so on. Value is the JSON
// of the type that belongs to Kind (Override, Drain, Move, ...). A tombstone (Deleted) records the
// end of an order, for example by undrain. Its Value may be empty.
type Entry struct {
	Kind  Kind   `json:"kind"`
	Key   string `json:"key"`
	Stamp Stamp  `json:"stamp"`
	// Author is the operator, from the credentials of the API client, or "machine" for an
	// automatic entry.
	Author  string    `json:"author"`
	Reason  string    `json:"reason,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
	Deleted bool      `json:"deleted,omitempty"`
	// Ends is the stamp of the order that a tombstone ends. It lets every node determine the orders
	// that were in force at any moment. It is zero after a suspended loss of a site.
	Ends Stamp `json:"ends,omitzero"`
	// BreakGlass names the safety rules that the order bypassed. A tombstone also has those of the
	// order that it ends.
	BreakGlass []string `json:"break_glass,omitempty"`
	// Replaces is the stamp of the entry with the same key that the author saw and replaced; zero
	// if there was none.
	Replaces Stamp `json:"replaces,omitzero"`
	// Rank is the number of a move, or the version of a run, a primary or roles, and 0 for other kinds.
	Rank  uint64 `json:"rank,omitempty"`
	Value Value  `json:"value,omitempty"`

	// The remaining fields are not signed, and may differ between nodes.

	// Countersigner is the node that vouches for an entry with a former key of its author; "" if
	// the author's current key has signed it.
	Countersigner NodeID `json:"countersigner,omitempty"`
	Revoked       bool   `json:"revoked,omitempty"` // a revoked key has signed this audit record
}

// Origin returns the author, the reason and the time of an order.
func (e Entry) Origin() OrderOrigin {
	return OrderOrigin{Author: e.Author, Countersigner: e.Countersigner, Reason: e.Reason, Given: e.Stamp.Time()}
}

// Value is the encoded content of an entry. All kinds of this release use JSON.
type Value []byte

// MarshalJSON returns the value itself if it is valid JSON, otherwise a base64 string. Audit
// records, entries of other releases and damaged entries may not be JSON.
func (v Value) MarshalJSON() ([]byte, error) {
	if json.Valid(v) {
		return v, nil
	}
	return json.Marshal([]byte(v))
}

// UnmarshalJSON reads a value that was marshaled as JSON, not as base64.
func (v *Value) UnmarshalJSON(text []byte) error {
	*v = slices.Clone(text)
	return nil
}

// Decode decodes the JSON in v into dst. It rejects a value that can't be encoded again, such as a
// time with the offset +24:00. That value would break each record and each response that has it.
func (v Value) Decode(dst any) error {
	if err := json.Unmarshal(v, dst); err != nil {
		return err
	}
	_, err := json.Marshal(dst)
	return err
}

// Merge determines which of two entries with the same key is kept. The result does not depend on
// the order of their arrival.
type Merge uint8

const (
	MergeLater   Merge = iota // last writer wins: the later stamp
	MergeFirst                // first writer wins: the earlier stamp
	MergeHighest              // the higher rank; for equal ranks the earlier stamp
)

// Supersedes reports whether e replaces stored, an entry with the same key.
func (e Entry) Supersedes(stored Entry) bool {
	order := e.Stamp.Compare(stored.Stamp)
	switch e.Kind.Info().Merge {
	case MergeHighest:
		return e.Rank > stored.Rank || e.Rank == stored.Rank && order < 0
	case MergeFirst:
		return order < 0
	}
	return order > 0
}

// EntryKey identifies an entry. Each node keeps one entry per EntryKey.
type EntryKey struct {
	Kind Kind   `json:"kind"`
	Key  string `json:"key"`
}

// EntryKey returns the key that identifies e.
func (e Entry) EntryKey() EntryKey { return EntryKey{e.Kind, e.Key} }

// SiteLost is the value of KindSiteLost. It is usually empty.
type SiteLost struct {
	// Earlier has the last losses of the site that have ended, the oldest first. The entry has
	// replaced their tombstone.
	Earlier []PastLoss `json:"earlier,omitzero"`
	// Known is the newest stamp from the site that the declaring node had, if that was ahead of its
	// clock. Such an entry is older than the declaration, although its stamp is later.
	Known Stamp `json:"known,omitzero"`
}

// PastLoss has the stamps of the declaration of a loss, and of the readmission.
type PastLoss struct {
	From  Stamp `json:"from"`
	Until Stamp `json:"until"`
}

// Override makes a name, a service or all services answer with a site or with given addresses.
type Override struct {
	Site      SiteID        `json:"site,omitempty"`
	Addresses []netip.Addr  `json:"addresses,omitempty"` // at most MaxAddresses per family
	TTL       time.Duration `json:"ttl_ns,omitempty"`    // 0: the TTL of the service, or PlainTTL
	// KeepOther applies to addresses of a single family. The other family is answered as if there
	// were no override, instead of with NODATA.
	KeepOther bool `json:"keep_other,omitempty"`
	Unlisted  bool `json:"unlisted,omitempty"` // allow addresses that belong to no endpoint of the service
	// Plain is set by the node if the name belonged to no service when the order was given.
	// Without it, an override has no effect once its service is removed.
	Plain bool `json:"plain,omitzero"`
}

// Move changes the set of endpoints that a service is answered with: a failover or a return.
type Move struct {
	Service ServiceID    `json:"service"`
	Epoch   Stamp        `json:"epoch"` // stamp of the active metro; zero before the first order for it
	Number  uint64       `json:"number"`
	Set     []EndpointID `json:"set"`            // in the order of the configuration
	NoneUp  bool         `json:"none_up"`        // no eligible endpoint is up; Set is the last set before that
	Ramp    bool         `json:"ramp,omitempty"` // the weight of an endpoint in Set is rising, see History
	Cause   string       `json:"cause"`          // for display
	Start   time.Time    `json:"start"`
	// Family is the only IP family whose health counted for Set; AllFamilies if both did.
	Family Family `json:"family,omitzero"`
	// Override is the stamp of the site override that the move belongs to, instead of an epoch;
	// zero if there is none.
	Override Stamp `json:"override,omitzero"`
	// OverrideKey is the key of that override, to detect its end without its entry.
	OverrideKey string `json:"override_key,omitempty"`
	// History has the past of endpoints, also of those outside Set. Each move has the complete
	// history, so that only the newest move must be kept.
	History []EndpointHistory `json:"history,omitempty"`
	// Changed, From, Reason and Evidence tell operators about the last change of Set. A move that changes only
	// NoneUp or History keeps them. The last three are empty for the first move.
	Changed  time.Time    `json:"changed,omitzero"`
	From     []EndpointID `json:"from,omitempty"` // the previous Set
	Reason   MoveReason   `json:"reason,omitempty"`
	Evidence string       `json:"evidence,omitempty"` // result of the failed check, such as "503 from 10.1.8.10:443"
}

// EndpointHistory records when an endpoint left and entered the answer.
type EndpointHistory struct {
	Endpoint EndpointID `json:"endpoint"`
	// Left is the last time that it left the set because it was down, drained or at a lost site.
	Left          time.Time `json:"left,omitzero"`
	Returned      time.Time `json:"returned,omitzero"`        // last time that it returned to the set
	FailedReturns int       `json:"failed_returns,omitempty"` // number of returns that did not last
	SiteLoss      bool      `json:"site_loss,omitempty"`      // its whole site was down or lost when it left
	Ramp          bool      `json:"ramp,omitempty"`           // its weight rises since Returned
	// Percent is the fixed percentage of its weight while a closed gate pauses the ramp.
	Percent int `json:"percent,omitempty"`
}

// MoveReason is the reason for a move.
type MoveReason string

// The reasons for a move. A move without a reason follows an operator order or a new configuration.
const (
	MoveFailover MoveReason = "failover" // an endpoint went down
	MoveReturn   MoveReason = "return"   // an endpoint is up again, or a preferred endpoint is
)

// OverrideEnd is the value of KindOverrideEnd.
type OverrideEnd struct {
	Override string `json:"override"` // key of the override
}

// Drain is the value of KindDrain. A drain has no settings of its own.
type Drain struct{}

// ActiveMetro is the value of KindActiveMetro: the metro in which endpoints are chosen
// automatically.
type ActiveMetro struct {
	Metro MetroID `json:"metro"`
	// Site is the site that a run of a plan chose; "" if there is none. A failover service prefers it
	// to the other sites of the metro until an operator orders a return.
	Site SiteID `json:"site,omitempty"`
	// Away is set unless the order is a failback: the service would have another metro without it.
	// The configuration can't tell that once the service has left it.
	Away bool `json:"away,omitzero"`
}

// RunEffect is the part of a run that affects answers. The value of KindRun has more fields.
type RunEffect struct {
	Services []ServiceID `json:"services"`
	LowTTL   bool        `json:"low_ttl,omitempty"` // answer the services with ttl_floor
}

// ReturnOrder is the value of KindReturn. It returns the endpoints of a service at a site to
// service.
type ReturnOrder struct {
	To SiteID `json:"to"`
}

// Gate is the value of KindGate.
type Gate struct {
	Open bool `json:"open"`
}

// Sent is the value of KindSent: the last state of an alarm that was sent to the receivers.
type Sent struct {
	Problem  string    `json:"problem,omitempty"`  // cause of the whole alarm; "" for a failover or return
	Item     string    `json:"item,omitempty"`     // name of the service or site, if the alarm has several
	Reporter NodeID    `json:"reporter,omitempty"` // the only node that can report the alarm; "" if there is none
	Since    time.Time `json:"since"`              // Since of the alarm
	Number   int64     `json:"number,omitempty"`   // distinguishes this alarm from earlier alarms with the same key
	Stage    int       `json:"stage,omitempty"`    // of the alarm: see AlarmStatus
	Cleared  bool      `json:"cleared,omitempty"`  // the end of the alarm was sent too

	// Peak is an earlier severity of this alarm that was above Severity; "" if there was none.
	Peak Severity `json:"peak,omitzero"`

	// These fields name the alarm when it is cleared.
	Code     AlarmCode `json:"code,omitempty"`
	Severity Severity  `json:"severity,omitempty"`
	Title    string    `json:"title,omitempty"`
	Detail   string    `json:"detail,omitempty"` // see Fault.Explanation
}

// Expired reports whether the entry has an expiry time and now is not before it.
func (e Entry) Expired(now time.Time) bool {
	return !e.Expires.IsZero() && !now.Before(e.Expires)
}

// Valid reports whether an override has either a site, or valid addresses that fit into an answer.
func (v Override) Valid() bool {
	if v.Site != "" {
		return len(v.Addresses) == 0
	}
	v4 := 0
	for _, a := range v.Addresses {
		if !a.IsValid() {
			return false
		}
		if a.Unmap().Is4() {
			v4++
		}
	}
	return len(v.Addresses) > 0 && max(v4, len(v.Addresses)-v4) <= MaxAddresses
}

// Text returns the answer and the options of an override: "site city-b ttl 30s".
func (v Override) Text() string {
	parts := words.Each(v.Addresses, netip.Addr.String)
	if v.Site != "" {
		parts = append(parts, "site "+string(v.Site))
	}
	if v.TTL > 0 {
		parts = append(parts, "ttl "+words.Exact(v.TTL))
	}
	if v.KeepOther {
		parts = append(parts, "keep-other")
	}
	if v.Unlisted {
		parts = append(parts, "unlisted")
	}
	return strings.Join(parts, " ")
}
