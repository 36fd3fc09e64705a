package failover

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

const (
	// maxSighting limits a message, in bytes.
	maxSighting = 2048
	// never is the age of an event that has not happened.
	never = 365 * 24 * time.Hour
)

// sighting has the results of one voter for one pair. Voters send it to each other several times a second.
// It has ages instead of times, so that no clocks are compared.
type sighting struct {
	Database string                           `json:"database"`
	Members  map[policy.SiteID]memberSighting `json:"members"`
	// InSync is the time since this voter itself saw the pair in sync. The ages of other voters are
	// not passed on, because each transfer would make them younger.
	InSync   time.Duration     `json:"in_sync"`
	Register register.Register `json:"register"`
	Leader   bool              `json:"leader,omitempty"`  // the voter reaches the Raft leader
	Observe  bool              `json:"observe,omitempty"` // it changes no server
	// Unmoved reports that the voter has no record of a promotion of the replica in Register, and that no run holds the database.
	Unmoved bool   `json:"unmoved,omitempty"`
	Action  action `json:"action,omitzero"` // that it executes now
	// Sent is the time of the sender, and Echo the last Sent that it has received from the recipient, both in ms
	// since 1970. Echo proves by the recipient's own clock that the message was not replayed or held back.
	Sent int64 `json:"sent"`
	Echo int64 `json:"echo"`
}

// memberSighting has the results of one voter for one member.
type memberSighting struct {
	Silent    time.Duration `json:"silent"`              // since its last reply
	Unflushed time.Duration `json:"unflushed,omitempty"` // for which a primary has failed to flush its log
	Known     bool          `json:"known,omitempty"`     // its role was read just now
	Unfit     bool          `json:"unfit,omitempty"`     // its last known settings have an obstacle
	Ahead     bool          `json:"ahead,omitempty"`     // it is a replica with transactions that the primary lacks
	Lacks     bool          `json:"lacks,omitempty"`     // it has less log than it had as a replica
	Unchecked bool          `json:"unchecked,omitempty"` // the voter has no usable DSN file, so it never finds the member silent
	Stranger  bool          `json:"stranger,omitempty"`  // the last check has found another server at its address
	// FlushFailed is set if the last flush of the voter has ended with an error, even one that counts as a reply.
	FlushFailed bool `json:"flush_failed,omitempty"`
	// Alone is set if any voter has seen it as a primary that does not wait, under the free register of the sighting.
	Alone bool `json:"alone,omitempty"`
}

// repeats reports whether a sighting has nothing new for the voters that have got an earlier one. after is failover.after.
func (s sighting) repeats(earlier sighting, after time.Duration) bool {
	sameMember := func(now, before memberSighting) bool {
		replies := max(now.Silent, before.Silent) < after/4 && now.Unflushed == 0
		now.Silent = before.Silent
		return replies && now == before
	}
	sameRaftState := s.Register == earlier.Register && s.Leader == earlier.Leader
	sameVoter := sameRaftState && s.Unmoved == earlier.Unmoved && s.Action == earlier.Action
	return sameVoter && maps.EqualFunc(s.Members, earlier.Members, sameMember)
}

func parseSighting(message []byte) (sighting, error) {
	if len(message) > maxSighting {
		return sighting{}, fmt.Errorf("found %d bytes, expected at most %d", len(message), maxSighting)
	}
	var s sighting
	if err := json.Unmarshal(message, &s); err != nil {
		return sighting{}, err
	}
	if s.InSync < 0 || s.InSync > never {
		return sighting{}, fmt.Errorf("found the age %s, expected at most a year", s.InSync)
	}
	if len(s.Members) != 2 || s.Register.State > register.Claimed {
		return sighting{}, errors.New("expected two members and a valid register")
	}
	return s, nil
}
