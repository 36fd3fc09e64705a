package database

import (
	"context"
	"errors"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Engine is the product that a database runs on. The files that are named after an engine define its value.
// Other code reads its fields, and never compares it with a particular engine.
type Engine struct {
	Name  string // in the configuration, such as "postgresql"
	Title string // in sentences, such as "PostgreSQL"
	Port  uint16 // the default
	// StopCommand stops a server that was installed from the packages of a distribution.
	StopCommand string
	// StartCommand starts such a server.
	StartCommand string
	// resumeAdvice is the usual result of Resume.
	resumeAdvice string
	// OpenAdvice tells an operator how to make a primary accept writes.
	OpenAdvice string
	// ReplicaAdvice tells an operator how to use the file (%s) with the account for replication.
	ReplicaAdvice string

	// RepointsFirst reports whether the other replicas must follow the new primary before its promotion.
	// Otherwise, they follow it afterwards.
	RepointsFirst bool
	// NodesRepoint reports whether a node gives a replica the account for replication with each new primary.
	// Otherwise, that account is in a file on the host of each member.
	NodesRepoint bool
	// AppliesOnPromotion reports whether a promotion first applies everything that the replica has
	// received. The end of the received log can be an incomplete record, which is never applied.
	AppliesOnPromotion bool
	// PromotesLate reports whether a promotion that has failed or was interrupted can still happen later.
	PromotesLate bool
	// SyncBlocksWrites reports whether commits hang while too few replicas confirm them. Otherwise,
	// the primary falls back to asynchronous replication.
	SyncBlocksWrites bool
	// WritableReplicas reports whether an administrator can commit transactions on a replica.
	WritableReplicas bool
	// BlocksHosts reports whether a server rejects a host after many connections without a login.
	BlocksHosts bool
	// FullCopy is the option that keeps the rebuild program from reusing the data of a member; "" if it never does.
	FullCopy string
	// CrashUnsafe names the tables that can lose committed rows in a crash, on each member; "" if there are none.
	CrashUnsafe string
	// RestoresToServer reports whether a backup is loaded into an empty server. Otherwise, a restore
	// creates a data directory.
	RestoresToServer bool

	protocol *protocol // nil in a value that is not in Engines
}

// protocol has the functions that talk to the servers of an engine.
type protocol struct {
	open    func(ctx context.Context, dsn string) (session, error)
	read    func(context.Context, session) (State, error)
	observe func(context.Context, session) (Observed, error)
	control func(ctx context.Context, dsn string) (controller, error)
	queued  func(context.Context, session) (bool, error) // see State.Queued
	dsn     func(address string, p Purpose, c Credentials) string
	address func(dsn string) (string, error)

	checkBackup func(ctx context.Context, dsn string) ([]words.Obstacle, error)
	// install also returns a description of the connection. member is the address of any member.
	install func(ctx context.Context, dsn, member string) (installer, string, error)
	compare comparing

	listsFolders string                                           // a query: see Server.kept
	usesReserve  string                                           // a query: see Watch
	retention    string                                           // a query: see Server.Retention
	spill        string                                           // statements: see Server.DiskFull; "" if there are none
	clients      func(context.Context, session) ([]Client, error) // see State.Connected
}

// NoLoss returns the statement that a move has lost no commit, with its condition. crashUnsafe is that of the Engine.
// No log shows the rows that such tables have lost, and a member that lacks them can be promoted later.
func NoLoss(crashUnsafe string) string {
	return "Data loss: none" + policy.UnlessCrashed(crashUnsafe)
}

// Engines returns all supported engines.
func Engines() []Engine { return []Engine{PostgreSQL, MariaDB} }

// ErrUnknownEngine is the error of any use of an engine that is not in Engines.
var ErrUnknownEngine = errors.New("unknown database engine")

// String returns the name of the engine.
func (e Engine) String() string { return e.Name }
