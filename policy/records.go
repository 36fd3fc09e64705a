package policy

import (
	"errors"
	"net/netip"
	"slices"
	"time"
)

// Records are the records that entries give to a name of a zone, beside those of its file.
type Records struct {
	// Addresses replace the A and AAAA records of the file; nil if the name has no override.
	Addresses []netip.Addr
	KeepOther bool     // a family that Addresses lacks keeps the records of the file
	TTL       uint32   // of Addresses, in seconds
	Texts     []string // added to the TXT records of the name; sorted
}

// Equal reports whether both have the same records.
func (r Records) Equal(other Records) bool {
	sameAddresses := slices.Equal(r.Addresses, other.Addresses) && r.KeepOther == other.KeepOther && r.TTL == other.TTL
	return sameAddresses && slices.Equal(r.Texts, other.Texts)
}

// PlainTTL is the TTL of the override of a plain name, unless the order has its own.
// It is short, so that the end of the override takes effect soon.
const PlainTTL = 10 * time.Second

// PlainName describes a name that no service steers, as its zone file has it.
type PlainName struct {
	Zone      string       // canonical; "" if the name is in no configured zone
	Unserved  bool         // this node could not load the zone; all other fields are zero
	Addresses []netip.Addr // of its A and AAAA records
	TTL       uint32       // the longest of those records, in seconds
	Hints     bool         // an HTTPS or SVCB record of the name has address hints

	// A name without addresses has at most one of these. All are canonical names.
	Alias    string // the target of its CNAME record
	Wildcard string // the wildcard that answers it
	Cut      string // the delegation or DNAME record at or above it
}

// Limits of the TXT values that updates add.
const (
	TextLifetime = 24 * time.Hour // from the last update that added the value
	MaxTexts     = 50             // of a name; its keys have equal shares
)

// ErrTooManyTexts is the error for an update that exceeds the share of its key.
var ErrTooManyTexts = errors.New("too many values")

// Text is the value of KindText: a TXT record that an update has added.
type Text struct {
	Key   string `json:"key"`   // its name in dns.updates
	Name  string `json:"name"`  // canonical
	Value []byte `json:"value"` // one string of up to 255 octets
}

// Update is a permitted DNS update (RFC 2136).
type Update struct {
	Key     string       // its name in dns.updates
	Changes []TextChange // to be applied in this order
}

// TextChange is a change of the TXT records of a name.
type TextChange struct {
	Action TextAction
	Name   string // canonical
	Value  string // "" for DeleteTexts
}

// TextAction is the kind of a TextChange. Deletions concern only the values of the update's key.
type TextAction string

// The actions of RFC 2136 §2.5.1, §2.5.4 and §2.5.2.
const (
	AddText     TextAction = "add"
	DeleteText  TextAction = "delete"
	DeleteTexts TextAction = "delete all"
)
