package dblog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
)

const (
	interval = time.Second // between two pieces
	largest  = 8 << 20     // bytes of a piece
	replies  = 10 * time.Second
)

// ErrGap is the error of a log of which the server has deleted a part that is not stored. A new base backup is needed.
var ErrGap = errors.New("the server has deleted a part of its log that was not stored")

// ErrFormer is the error of a former primary that lacks the changes of its successor. Nothing was stored.
var ErrFormer = errors.New("the stored log continues on a later primary")

// ErrSynchronous is the error of a server whose commits would wait for the store.
var ErrSynchronous = errors.New("commits would wait for the store")

// Server copies a database server and its log to a store, and restores them. Each engine has one implementation, in the
// files that are named after it.
type Server interface {
	// StartBaseBackup starts a copy of all data. Stream must store the log meanwhile.
	StartBaseBackup(ctx context.Context) (*BaseBackup, error)
	// Stream stores the log until ctx ends or an error occurs. It calls started when it begins.
	Stream(ctx context.Context, started func()) error
	// LimitLog keeps the log that the members of a database retain for Stream below Options.Limit. It needs neither
	// Options.DSN nor the store. It returns the successor of last, also with an error, or nil if servers retain no log.
	// Missing credentials of a member are no error, because not each node needs them.
	LimitLog(ctx context.Context, members []database.Login, last Slot) (*Slot, error)
	// Restore restores a base backup and the log after it. It needs only Options.Log.
	Restore(ctx context.Context, r Restore) (Replayed, error)

	preparer
	tracer
}

// engines has the constructor of the Server of each engine.
var engines = map[database.Engine]func(Options) Server{
	database.PostgreSQL: newPostgreSQL,
	database.MariaDB:    newMariaDB,
}

// Programs returns the programs that the backups of an engine need on this host.
func Programs(engine database.Engine) []string {
	return map[database.Engine][]string{database.MariaDB: {"mariadb-binlog", "mariadb-dump"}}[engine]
}

// New returns a Server without connecting to it, or database.ErrUnknownEngine.
func New(engine database.Engine, o Options) (Server, error) {
	newServer, known := engines[engine]
	if !known {
		return nil, fmt.Errorf("%w %q", database.ErrUnknownEngine, engine)
	}
	return newServer(o), nil
}

// Options describe the copy of a database in a store.
type Options struct {
	DSN             string // of the primary, with a user that may replicate
	Dataset, Target string // distinguish this copy from other copies of the server
	Log             Log
	Folder          string // on this node, for the log that is not stored yet
	// Limit is the size in bytes of the log that may wait for the store, on the server or in Folder.
	Limit uint64
	// AfterGap starts with the log that the server has now, because a new base backup will follow.
	AfterGap bool
	// Last is the end of the log that is known to be stored; zero if that is not known.
	Last Mark
	// KeepBranch makes Stream return ErrFormer for a former primary. Without it, that server begins a new branch.
	KeepBranch bool
	// Branched is called when a restored server or a former primary begins a new branch of the log. It may be nil.
	Branched func()
	// Complete receives times before which all commits are in the store, each with the end of the stored log.
	Complete func(Mark)
	// Inexact receives the reason why the stored log may not restore the database exactly, or "", before each call of
	// Complete. It may be nil.
	Inexact func(reason string)
	// KeepSettings receives the settings of the server when they change. Most changes need a restart, so the next
	// stream gets them as Settings, on whichever node it runs. If it is nil, changes are not noticed.
	KeepSettings func(string)
	Settings     string
	// InexactTables are left out of BaseBackup.Inexact, because an operator has accepted them. Each is DATABASE.TABLE.
	InexactTables []string

	restoreID string // see mariaDB.identified
}

func (o Options) branched() {
	if o.Branched != nil {
		o.Branched()
	}
}

// Mark is a time and a position in a log. Later positions sort behind earlier positions.
type Mark struct {
	Time     time.Time `json:"time,omitzero"`
	Position string    `json:"position"`
}

// Replayed is the result of a restore. It ends where the stored log ends or has a gap, which is no error.
type Replayed struct {
	Start   string // the command that starts the restored server; empty if that is running
	End     Mark   // of the log that was read, with the time of its last transaction if it has one
	Reached bool   // the log continues beyond Restore.At
	// Inexact is the reason why the log may have been cut too early for Restore.At; empty if none is known.
	Inexact string
	// Unproven is a warning if only the times that sessions can set have ended the replay; mostly empty.
	Unproven string
	// LastCommit is the time of the last transaction that Fetch has found until Restore.At; zero if the log has none.
	LastCommit time.Time
	// Events is the number of scheduled events of MariaDB that the restore has disabled.
	Events int
	// Unlogged reports that PostgreSQL had unlogged tables, whose rows are in no backup.
	Unlogged bool
	// Unmapped has a warning if this host lacks the user of the server, so that its files keep their number.
	Unmapped []string
	// Warnings name the differences between a restored server and its source. Each has a remedy.
	Warnings []string
}

// Restore describes the restore of a database.
type Restore struct {
	Base     io.Reader // the content of a BaseBackup
	Size     int64     // of Base in bytes
	Position string    // see BaseBackup.Position
	To       string    // a new data directory
	// DSNFile names an empty server instead of To. It needs database.Engine.RestoresToServer.
	DSNFile  string
	At       time.Time       // later transactions are left out; zero: all of the log is used
	Progress func(bytes int) // called for each part of the log
	// Needs is the position before which a damaged piece is an error, unless At is reached; "" if it is not known.
	Needs string
}

// blockedBy returns the error at which a replay has ended if that is damage which the restore needs, else nil.
func (r Restore) blockedBy(gap error, done Replayed) error {
	complete := done.Reached || r.Needs != "" && done.End.Position >= r.Needs
	if complete || !errors.Is(gap, backup.ErrDamaged) {
		return nil
	}
	if done.End.Time.IsZero() {
		return gap
	}
	return fmt.Errorf("%w: restore to a time before %s", gap, done.End.Time.UTC().Format(time.DateTime))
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

// DumpMethod begins the BaseBackup.Method of a base backup that is SQL. Stored recovery points have it, so it must not change.
const DumpMethod = "a dump"

// BaseBackup is the copy of a database. Its Reader returns io.EOF only if the copy is complete.
type BaseBackup struct {
	io.Reader
	// Position is that in the log from which a restore needs it, and End the offset up to which it does. End is set when
	// the backup is complete.
	Position string
	End      uint64
	// EndsIn is the position at the beginning of the stream of End, if that may be a later stream. It is set with End.
	EndsIn string
	// Method says how the backup is made, if the engine has several ways.
	Method string
	// Version is the major version of the server, such as 15 or 10.11.
	Version string
	// Server identifies the data directory of MariaDB by the time at which it was set up. PostgreSQL has that in Position.
	Server string
	// Tables is that of backup.Point.
	Tables int64
	// Origin says where the data of a MariaDB server comes from.
	Origin Origin
	// Inexact names the tables that the backup may not have exactly; empty if there are none.
	Inexact string
	// ServerNeeds is the setting without which no server can load a dump; empty if there is none.
	ServerNeeds string
	// TableKeys is the file or plugin with the keys of a server that encrypts its data at rest; empty if it has none.
	TableKeys string
	stop      func()
}

// Origin has the facts that tell the successor of a MariaDB server from a new server.
type Origin struct {
	Restored     bool   // Pharos has restored its data to a directory
	Replicated   bool   // it has been a replica
	Transactions uint64 // the sum of the sequence numbers in gtid_current_pos
}

// EndPosition returns the position up to which a restore needs the log, when the backup is complete.
func (b *BaseBackup) EndPosition() string {
	stream, _, _ := strings.Cut(cmp.Or(b.EndsIn, b.Position), "/")
	return position(stream, b.End)
}

// Close ends the copy if it still runs.
func (b *BaseBackup) Close() error {
	if b.stop != nil {
		b.stop()
	}
	return nil
}
