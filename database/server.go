package database

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Role is the part that a server has in replication.
type Role string

// The roles of a server.
const (
	Primary Role = "primary"
	Replica Role = "replica"
	Unknown Role = "unknown"
)

// Position is a place in the transaction log of a database.
type Position interface {
	// Covers reports whether a server at this position has everything up to the other position.
	Covers(other Position) bool
	String() string
}

// Continues reports whether p covers an earlier position that the same primary has written. Covers alone
// proves nothing across a promotion: both primaries continue with the same numbers.
func Continues(p, earlier Position) bool {
	if !p.Covers(earlier) {
		return false
	}
	switch p := p.(type) {
	case WAL:
		return p.Timeline == earlier.(WAL).Timeline
	case GTIDs:
		return !slices.ContainsFunc(earlier.(GTIDs), func(g GTID) bool { return p.last(g.Domain).Server != g.Server })
	}
	return true
}

// WentBack reports whether a server has lost log that it had at an earlier position. A promotion starts a later
// timeline, and an administrator can delete a domain of GTIDs: neither counts.
func WentBack(p, earlier Position) bool {
	switch p := p.(type) {
	case WAL:
		return p.Timeline <= earlier.(WAL).Timeline && !p.Covers(earlier)
	case GTIDs:
		deleted := func(g GTID) bool { return len(p) > 0 && p.last(g.Domain) == GTID{} }
		return !p.Covers(slices.DeleteFunc(slices.Clone(earlier.(GTIDs)), deleted))
	}
	return !p.Covers(earlier)
}

// ReplicaWentBack is WentBack for the positions of a replica. Without its primary, a replica of PostgreSQL can show
// an earlier timeline than before: see Server.withTimeline.
func ReplicaWentBack(p, earlier Position) bool {
	if wal, is := p.(WAL); is {
		p = WAL{max(wal.Timeline, earlier.(WAL).Timeline), wal.LSN}
	}
	return WentBack(p, earlier)
}

// Forked reports whether two positions are on different timelines. Their order then says nothing about lost log.
func Forked(p, other Position) bool {
	wal, is := p.(WAL)
	return is && wal.Timeline != other.(WAL).Timeline
}

// State is the state of a server at a moment.
type State struct {
	Role Role
	// ReadOnly reports that the server rejects the writes of applications: as a replica, or because
	// of a fence or a setting.
	ReadOnly bool

	// Written is the end of the server's own log. It is nil for a replica of PostgreSQL, which has none.
	Written Position
	// Required is the number of replicas for which a primary is configured to wait before it confirms a commit.
	Required int
	// Waiting reports whether a primary that lists no Standbys really waits for a replica that Confirms.
	// That is semi-synchronous replication, which ends after a timeout, without an error.
	Waiting bool
	// Standbys are the replicas that are connected to a primary, if its engine lists them.
	Standbys []Standby
	// Queued reports whether writes wait on a primary: for its disk, a global lock or a replica. Only
	// Server.Read sets it, and only while Written does not advance.
	Queued bool

	// Received and Applied are the positions of a replica.
	Received, Applied Position
	// Name identifies a replica among the Standbys of its primary; "" if there are none. In the Condition
	// of a primary, it is the name that the server would have as a replica.
	Name string
	// Confirms reports whether a semi-synchronous replica confirms that it has received a transaction.
	Confirms bool
	// Stopped is the reason why a replica does not receive or apply changes; empty if it does both.
	Stopped string
	// StoppedError is the message of the server about that; empty if it has none.
	StoppedError string
	// Broken reports that a replica has stopped at a transaction that it can't apply.
	Broken bool
	// LimitTooLow reports that a replica has paused at log that needs higher Limits. A promotion would shut it down.
	LimitTooLow bool
	Limits      Limits

	// Kept are the folders with former data on the host of the server. Only Server.Read sets it.
	Kept []Folder
	// Connected are the clients with a session over the network, sorted. Only Server.Read sets it.
	Connected []Client
}

// Standby is a replica as its primary sees it.
type Standby struct {
	Name      string
	Sync      bool     // commits wait for it
	Confirmed Position // its last confirmed position
}

// Fault is the reason why the state of a server is not known.
type Fault string

// The faults of a server.
const (
	Unreachable      Fault = "unreachable"          // there was no answer; an error from a server is never that
	Refused          Fault = "session refused"      // for example, all connections are taken
	Restarting       Fault = "starting or stopping" // the server accepts no clients at all
	LoginRejected    Fault = "login rejected"
	PrivilegeMissing Fault = "privilege missing"
	StatementFailed  Fault = "statement failed"
	InvalidDSN       Fault = "invalid dsn_file"
)

// Runs reports whether the fault is the answer of a server that may serve applications.
func (f Fault) Runs() bool {
	return f == Refused || f == LoginRejected || f == PrivilegeMissing || f == StatementFailed
}

// Down reports whether the fault shows that a server serves no clients.
func (f Fault) Down() bool { return f == Unreachable || f == Restarting }

// FaultOf returns the fault of an *Error. It returns "" for nil, and for an error of this node such as a missing file.
func FaultOf(err error) Fault {
	if known, is := errors.AsType[*Error](err); is {
		return known.Fault
	}
	return ""
}

// Error is a failure to read the state of a server.
type Error struct {
	Fault Fault
	Err   error
}

func (e *Error) Error() string { return string(e.Fault) + ": " + words.OneLine(e.Err.Error()) }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// driverFault classifies an error without a code of the server. Unless the connection has failed, the server
// has answered: for example, with an invalid certificate.
func driverFault(err error) Fault {
	if op, is := errors.AsType[*net.OpError](err); is && op.Op == "remote error" { // an alert of TLS
		return Refused
	}
	lost := []error{context.Canceled, io.EOF, io.ErrUnexpectedEOF, driver.ErrBadConn, mysql.ErrInvalidConn, pgconn.ErrConnClosed}
	if errors.As(err, new(net.Error)) || slices.ContainsFunc(lost, func(e error) bool { return errors.Is(err, e) }) {
		return Unreachable
	}
	return Refused
}

// Server is a database server. Its methods must not be called concurrently.
type Server struct {
	engine   Engine
	login    Login
	session  session   // nil if there is no connection
	written  Position  // at the last Read of a primary; nil before
	timeline uint32    // that a PostgreSQL replica last streamed in this session
	folders  []Folder  // see State.Kept
	listed   time.Time // when they were last read
	clients  []Client  // see State.Connected
	surveyed time.Time // when they were last read
}

// session is a connection to a server.
type session interface {
	query(ctx context.Context, text string) ([]row, error)
	close()
	// fault classifies an error of a connection or a query.
	fault(err error) Fault
}

// row is a row of a result by the name of the column. NULL is "".
type row map[string]string

// NewServer returns a server without connecting to it.
func NewServer(engine Engine, login Login) *Server {
	return &Server{engine: engine, login: login}
}

const maxDSN = 4096 // bytes of a DSN file or a credentials file

// Read returns the state of the server. It connects if there is no connection, and closes it after a failure.
// All its errors are of type *Error, except that of a file or an account that this host lacks: fs.ErrNotExist.
func (s *Server) Read(ctx context.Context) (State, error) {
	if s.session == nil {
		if err := s.connect(ctx); err != nil {
			return State{}, err
		}
	}
	state, err := s.engine.protocol.read(ctx, s.session)
	if err == nil && state.Role == Primary {
		if s.written == nil || s.written.Covers(state.Written) { // a busy server is spared the list of its sessions
			state.Queued, err = s.engine.protocol.queued(ctx, s.session)
		}
		s.written = state.Written
	}
	if err == nil {
		state.Kept, state.Connected = s.kept(ctx), s.connected(ctx)
		return s.withTimeline(state), nil
	}
	s.written = nil // a primary that returns must be asked at once whether its writes wait
	var known *Error
	if !errors.As(err, &known) {
		known = &Error{s.session.fault(err), withoutTimeout(ctx, err)}
	}
	s.Close() // MariaDB applies a new privilege only to new connections
	return State{}, known
}

// withTimeline corrects the positions of a PostgreSQL replica that has lost its primary. It then shows
// the timeline of its last restart point, which can be older than the last promotion for minutes.
// All its changes since that promotion would count as lost.
func (s *Server) withTimeline(state State) State {
	received, is := state.Received.(WAL)
	applied, _ := state.Applied.(WAL)
	switch {
	case !is:
	case state.Stopped != notConnected:
		s.timeline = received.Timeline
	case received.Timeline < s.timeline:
		state.Received, state.Applied = WAL{s.timeline, received.LSN}, WAL{s.timeline, applied.LSN}
	}
	return state
}

func (s *Server) connect(ctx context.Context) error {
	dsn, err := s.engine.DSN(s.login)
	if err != nil {
		return err
	}
	next, err := s.engine.protocol.open(ctx, dsn)
	if err != nil {
		return connectError(ctx, err)
	}
	s.session, s.timeline, s.listed = next, 0, time.Time{}
	s.clients, s.surveyed = nil, time.Time{}
	return nil
}

// ReadDSN returns the content of a DSN file. The error is fs.ErrNotExist or of type *Error.
func ReadDSN(file string) (string, error) {
	text, err := readSecret(file)
	return strings.TrimSpace(text), err
}

func readSecret(file string) (string, error) {
	text, err := bounded.ReadSecret(file, maxDSN)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		err = &Error{InvalidDSN, err}
	}
	return string(text), err
}

// connectError returns the error of a failed connection as an *Error.
func connectError(ctx context.Context, err error) error {
	if known, is := errors.AsType[*Error](err); is {
		return &Error{known.Fault, withoutTimeout(ctx, known.Err)}
	}
	return &Error{Unreachable, withoutTimeout(ctx, err)}
}

// withoutTimeout replaces the errors of an interrupted connection, which differ between drivers.
func withoutTimeout(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, errSlowLogin) {
		return errors.New("no response in time")
	}
	return err
}

// errSlowLogin reports that the host of a PostgreSQL server has accepted a connection, but the login has not ended.
var errSlowLogin = errors.New("no response in time")

// LoginLimit returns the time for an attempt to connect, after one that has ended with the error last, which
// may be nil. Each login costs PostgreSQL a process, so attempts that are given up can keep a busy host overloaded.
func LoginLimit(usual time.Duration, last error) time.Duration {
	if errors.Is(last, errSlowLogin) {
		return max(usual, 10*time.Second)
	}
	return usual
}

// Close closes the connection. The next Read opens a new connection.
func (s *Server) Close() {
	if s.session != nil {
		s.session.close()
		s.session = nil
	}
}

// one returns the only row of a result.
func one(rows []row, err error) (row, error) {
	if err == nil && len(rows) != 1 {
		err = fmt.Errorf("found %d rows, expected 1", len(rows))
	}
	if err != nil {
		return nil, err
	}
	return rows[0], nil
}

// Stop returns the reason why a replica does not receive or apply changes, with the server's
// message.
func (s State) Stop() words.Message { return words.Message{Text: s.Stopped, Error: s.StoppedError} }
