package dblog

import (
	"errors"
	"time"
)

const (
	interval = time.Second // between two pieces
	largest  = 8 << 20     // bytes of a piece
	replies  = 10 * time.Second
)

// ErrGap is the error of a log of which the server has deleted a part that is not stored. A new base backup is needed.
var ErrGap = errors.New("the server has deleted a part of its log that was not stored")

// ErrSynchronous is the error of a server whose commits would wait for the store.
var ErrSynchronous = errors.New("commits would wait for the store")

// Destination is the store of a log.
type Destination struct {
	Log Log
	// AfterGap starts with the log that the server has now, because a new base backup will follow.
	AfterGap bool
	// Complete receives times before which all commits are in the store.
	Complete func(time.Time)
}

// Slot is the state of a replication slot, which retains the log on the server until it is stored.
type Slot struct {
	Retained uint64 `json:"retained_bytes"`
	Limit    uint64 `json:"limit_bytes"`
	// Unlimited reports that the server itself has no limit: max_slot_wal_keep_size is -1.
	Unlimited bool `json:"unlimited,omitempty"`
	// Dropped is the time at which the limit was reached, or zero.
	Dropped time.Time `json:"dropped,omitzero"`
}
