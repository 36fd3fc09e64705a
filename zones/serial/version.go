package serial

import (
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// Version is a content of a zone with its serial. The zero value means that there is none yet.
type Version struct {
	// Number is the serial without wraparound, and the rank of the entry. It only grows.
	Number  uint64
	Digest  [32]byte  // of the content, without the serial
	Written time.Time // by the clock of its author; zero until it is stored
	Answers uint64    // see Content
	// Bids is the number of times that a node without quorum may still outbid a secondary with a higher
	// serial. It is 0 unless the version follows from an order that the majority may lack.
	Bids uint8
	// Order is Cluster.NewestOrder of its author.
	Order policy.Stamp
}

// value is the value of policy.KindSerial.
type value struct {
	Digest  string       `json:"digest"` // hexadecimal
	Answers uint64       `json:"answers,omitzero"`
	Bids    uint8        `json:"bids,omitzero"`
	Order   policy.Stamp `json:"order,omitzero"`
}

// VersionOf returns the version in an entry. An invalid digest equals that of no content, so the
// next version replaces the entry.
func VersionOf(e policy.Entry) Version {
	v := Version{Number: e.Rank, Written: e.Stamp.Time()}
	var stored value
	if e.Value.Decode(&stored) == nil {
		if digest, err := hex.DecodeString(stored.Digest); err == nil && len(digest) == len(v.Digest) {
			v.Digest, v.Answers, v.Bids = [32]byte(digest), stored.Answers, stored.Bids
			v.Order = stored.Order
		}
	}
	return v
}

// Entry returns the entry of a version of a zone, without a stamp.
func (v Version) Entry(zone string) policy.Entry {
	text, _ := json.Marshal(value{hex.EncodeToString(v.Digest[:]), v.Answers, v.Bids, v.Order}) // these types always have an encoding
	return policy.Entry{Kind: policy.KindSerial, Key: zone, Author: "machine", Rank: v.Number, Value: text}
}

// Serial returns the serial for the SOA record.
func (v Version) Serial() uint32 { return uint32(v.Number) }

// reach returns the first number from n on that has a serial, or n if that serial is not higher.
func reach(n uint64, serial uint32) uint64 {
	if n == 0 || zones.HigherSerial(serial, uint32(n)) {
		return n + uint64(serial-uint32(n))
	}
	return n
}
