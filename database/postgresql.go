package database

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// PostgreSQL is PostgreSQL 15 or newer, with streaming replication.
var PostgreSQL = Engine{
	Name:               "postgresql",
	Title:              "PostgreSQL",
	Port:               5432,
	StopCommand:        "systemctl stop postgresql",
	StartCommand:       "systemctl start postgresql",
	resumeAdvice:       "run SELECT pg_wal_replay_resume() there if its replay is paused. Otherwise its log has the reason: compare SHOW primary_conninfo with the primary",
	OpenAdvice:         "remove default_transaction_read_only from its configuration and reload it, or end a fence with ALTER DATABASE … ALLOW_CONNECTIONS true",
	ReplicaAdvice:      "Add the line of %s to ~postgres/.pgpass (mode 0600) on all members.",
	FullCopy:           "--full",
	RepointsFirst:      true,
	AppliesOnPromotion: true,
	PromotesLate:       true,
	SyncBlocksWrites:   true,
	protocol:           &protocol{openPostgreSQL, readPostgreSQL, observePostgreSQL, controlPostgreSQL, queuedPostgreSQL, dsnPostgreSQL, addressPostgreSQL, checkBackupPostgreSQL, installPostgreSQL, pgComparing, pgListsFolders, pgUsesReserve, pgRetention, pgSpill, clientsPostgreSQL},
}

// pgSession is a connection to PostgreSQL.
type pgSession struct {
	conn *pgconn.PgConn
	// cut closes the sockets of this connection. After a timeout, the driver would otherwise ask the
	// server for 15 s to cancel the query.
	cut context.CancelFunc
	// prepared has the statements of the frequent queries after their first use. It is nil behind a connection pool.
	prepared map[string]*pgconn.StatementDescription
}

// pgFrequent are the queries that nodes repeat without end. Planning them costs the server far more than running them.
var pgFrequent = []string{pgPulse, pgState, pgStandbys, pgQueued, pgStarting, pgCondition, pgPair, pgPairObstacles, pgClients, pgAwaitsLog}

// pgPID returns the process ID of a session. A pool makes up the process ID that it announces.
const pgPID = "SELECT pg_backend_pid() AS pid"

// direct reports whether a session is on the server itself, from its column pid. Only then does it prepare statements.
func (s *pgSession) direct(r row) bool {
	if r["pid"] == fmt.Sprint(s.conn.PID()) {
		s.prepared = map[string]*pgconn.StatementDescription{}
	}
	return s.prepared != nil
}

func openPostgreSQL(ctx context.Context, dsn string) (session, error) {
	cfg, err := ParsePostgreSQL(dsn)
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	s, err := dialPostgreSQL(ctx, cfg)
	if err != nil {
		return nil, err
	}
	r, _ := one(s.query(ctx, pgPID)) // the next query has the same error
	s.direct(r)
	return s, nil
}

// errPooled rejects a connection pool. It shares the session with the lock among clients, and replicas
// can't follow its address.
var errPooled = errors.New("found a connection pool such as PgBouncer, expected the host and port of the server itself")

func dialPostgreSQL(ctx context.Context, cfg *pgconn.Config) (*pgSession, error) {
	open, cut := context.WithCancel(context.Background())
	var accepted atomic.Bool
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if open.Err() != nil {
			return nil, open.Err()
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err == nil {
			accepted.Store(true)
			context.AfterFunc(open, func() { conn.Close() })
		}
		return conn, err
	}
	cfg.RuntimeParams["application_name"] = "pharos"
	s := &pgSession{cut: cut}
	var err error
	s.conn, err = pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		cut()
		// PgBouncer rejects the settings of the session. A server would also send the severity in English.
		if e, is := errors.AsType[*pgconn.PgError](err); is && e.Code == "08P01" && e.SeverityUnlocalized == "" {
			return nil, &Error{InvalidDSN, fmt.Errorf("%w (%s)", errPooled, e.Message)}
		}
		if accepted.Load() && errors.Is(err, context.DeadlineExceeded) {
			return nil, &Error{Unreachable, errSlowLogin}
		}
		return nil, &Error{s.fault(err), err}
	}
	return s, nil
}

// execute runs statements, or a frequent query as a prepared statement.
func (s *pgSession) execute(ctx context.Context, text string) (_ []*pgconn.Result, err error) {
	if s.prepared == nil || !slices.Contains(pgFrequent, text) {
		return s.conn.Exec(ctx, text).ReadAll()
	}
	statement := s.prepared[text]
	if statement == nil {
		if statement, err = s.conn.Prepare(ctx, "pharos_"+rand.Text(), text, nil); err != nil {
			return nil, err
		}
		s.prepared[text] = statement
	}
	result := s.conn.ExecPrepared(ctx, statement.Name, nil, nil, nil).Read()
	return []*pgconn.Result{result}, result.Err
}

func (s *pgSession) query(ctx context.Context, text string) ([]row, error) {
	results, err := s.execute(ctx, text)
	if err != nil {
		return nil, err
	}
	var rows []row
	for _, r := range results {
		for _, values := range r.Rows {
			next := row{}
			for i, v := range values {
				next[r.FieldDescriptions[i].Name] = string(v)
			}
			rows = append(rows, next)
		}
	}
	return rows, nil
}

// close sends the message Terminate first. Without it, a server with TLS logs a reset of the connection,
// and each voter ends a session every 2 s.
func (s *pgSession) close() {
	defer s.cut()
	defer time.AfterFunc(time.Second, s.cut).Stop() // the socket may be full
	_, _ = s.conn.Conn().Write([]byte{'X', 0, 0, 0, 4})
}

func (s *pgSession) fault(err error) Fault {
	var e *pgconn.PgError
	switch {
	case !errors.As(err, &e):
		return driverFault(err)
	case e.Code == "42501": // insufficient_privilege
		return PrivilegeMissing
	case strings.HasPrefix(e.Code, "28"), e.Code == "3D000": // invalid_authorization_specification, no such database
		return LoginRejected
	case e.SeverityUnlocalized == "ERROR":
		return StatementFailed
	case e.Code == "57P02", e.Code == "57P03": // crash_shutdown, cannot_connect_now
		return Restarting
	}
	return Refused
}

// pgState reads the positions. A replica writes its timeline to the control file only from time to time, and the WAL
// receiver exists only while it is connected, so the highest of both applies.
//
// A replica that replays a switch of the segment, as in a base backup, jumps to the end of that segment while the primary
// may still be writing its padding. Until the padding has arrived, only the received position counts. Otherwise the
// replica would seem to be ahead, and the voters would fence the primary.
const pgState = `
SELECT recovery, pg_has_role('pg_read_all_stats', 'usage') AS privileged,
  CASE WHEN recovery THEN greatest(w.received_tli, c.timeline_id, r.min_recovery_end_timeline) END AS timeline,
  CASE WHEN recovery THEN greatest(s.flushed, p.replayed) END AS received,
  CASE WHEN recovery THEN p.replayed END AS applied,
  CASE WHEN recovery THEN pg_is_wal_replay_paused() END AS paused,
  ` + pgLimits + ` AS limits, current_setting('server_version_num')::int >= 140000 AS pauses_for_limits,
  w.status, w.conninfo, current_setting('cluster_name') AS cluster,
  NOT ` + PostgreSQLWritable + ` OR ` + pgReadOnly + ` AS closed,
  CASE WHEN NOT recovery THEN pg_walfile_name(pg_current_wal_lsn()) END AS segment,
  CASE WHEN NOT recovery THEN pg_current_wal_flush_lsn() END AS written,
  CASE WHEN current_setting('synchronous_standby_names') = '' OR current_setting('synchronous_commit') IN ('off', 'local') THEN '0'
    ELSE coalesce(substring(current_setting('synchronous_standby_names') FROM '^\s*(?:[A-Za-z]+\s*)?(\d+)\s*\('), '1') END AS required
FROM (SELECT pg_is_in_recovery() AS recovery, pg_last_wal_replay_lsn() AS replay, pg_last_wal_receive_lsn() AS flushed,
    pg_size_bytes(current_setting('wal_segment_size')) AS size OFFSET 0) s
  CROSS JOIN pg_control_checkpoint() c CROSS JOIN pg_control_recovery() r LEFT JOIN pg_stat_wal_receiver w ON true
  CROSS JOIN LATERAL (SELECT CASE WHEN w.status = 'streaming' AND w.receive_start_lsn < s.replay AND (s.replay - '0/0'::pg_lsn) % s.size = 0
    AND s.replay - s.flushed BETWEEN 1 AND s.size - 1 THEN s.flushed ELSE s.replay END AS replayed) p`

// pgReadOnly is true if the configuration of the server makes the transactions of all databases and roles read-only.
const pgReadOnly = `CASE WHEN current_setting('default_transaction_read_only') = 'off' THEN false ELSE
  EXISTS (SELECT FROM pg_settings WHERE name = 'default_transaction_read_only' AND source IN ('configuration file', 'command line'))
  AND NOT EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) c WHERE c ~* '^default_transaction_read_only=(of|f|n|0)') END`

// pgStandbys lists the dead connection of a replica that has reconnected after the new one.
const pgStandbys = `SELECT application_name, sync_state, flush_lsn FROM pg_stat_replication WHERE state = 'streaming' ORDER BY flush_lsn DESC`

// pgQueued ignores the case of the events, which has changed in version 17.
const pgQueued = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE lower(wait_event) IN ('walwrite', 'walsync', 'walinitwrite', 'walinitsync'))::int AS queued`

func queuedPostgreSQL(ctx context.Context, s session) (bool, error) {
	r, err := one(s.query(ctx, pgQueued))
	return r["queued"] == "1", err
}

func readPostgreSQL(ctx context.Context, s session) (State, error) {
	r, err := one(s.query(ctx, pgState))
	if err != nil {
		return State{}, err
	}
	if r["privileged"] != "t" { // the server would return empty columns without an error
		return State{}, &Error{PrivilegeMissing, errors.New("run GRANT pg_read_all_stats TO the account for monitoring")}
	}
	limits, err := parseLimits(r["limits"])
	if err != nil {
		return State{}, err
	}
	if r["recovery"] == "t" {
		return readPgReplica(ctx, s, r, limits)
	}
	if len(r["segment"]) < 8 {
		return State{}, fmt.Errorf("found the WAL segment %q, expected 24 digits", r["segment"])
	}
	timeline, err := strconv.ParseUint(r["segment"][:8], 16, 32)
	if err != nil {
		return State{}, err
	}
	required, err := strconv.Atoi(r["required"])
	if err != nil {
		return State{}, err
	}
	state := State{Role: Primary, ReadOnly: r["closed"] == "t", Required: required, Limits: limits}
	state.Written, err = walPosition(uint32(timeline), r["written"])
	if err != nil {
		return State{}, err
	}
	rows, err := s.query(ctx, pgStandbys)
	if err != nil {
		return State{}, err
	}
	for _, r := range rows {
		if r["flush_lsn"] == "" {
			continue // it has just connected
		}
		confirmed, err := walPosition(uint32(timeline), r["flush_lsn"])
		if err != nil {
			return State{}, err
		}
		sync := r["sync_state"] == "sync" || r["sync_state"] == "quorum"
		state.Standbys = append(state.Standbys, Standby{r["application_name"], sync, confirmed})
	}
	return state, nil
}

// readPgReplica adds the cause of a pause to the state of a replica. Servers before version 14 would reject that query.
func readPgReplica(ctx context.Context, s session, r row, limits Limits) (State, error) {
	if r["paused"] == "t" && r["pauses_for_limits"] == "t" {
		cause, err := one(s.query(ctx, "SELECT "+pgLimitTooLow+" AS limit_too_low"))
		if err != nil {
			return State{}, err
		}
		r["limit_too_low"] = cause["limit_too_low"]
	}
	return pgReplica(r, limits)
}

func pgReplica(r row, limits Limits) (State, error) {
	timeline, err := strconv.ParseUint(r["timeline"], 10, 32)
	if err != nil {
		return State{}, err
	}
	state := State{Role: Replica, ReadOnly: true, Name: standbyName(r["conninfo"], r["cluster"]), Limits: limits}
	state.LimitTooLow = r["limit_too_low"] == "t"
	state.Received, err = walPosition(uint32(timeline), r["received"])
	if err != nil {
		return State{}, err
	}
	state.Applied, err = walPosition(uint32(timeline), r["applied"])
	if err != nil {
		return State{}, err
	}
	switch {
	case r["status"] != "streaming":
		state.Stopped = notConnected
	case state.LimitTooLow:
		state.Stopped = limitTooLow
	case r["paused"] == "t":
		state.Stopped = "replay is paused"
	}
	return state, nil
}

func walPosition(timeline uint32, lsn string) (Position, error) {
	n, err := parseLSN(lsn)
	return WAL{timeline, n}, err
}

// standbyName returns the name under which a replica connects to its primary (application_name in
// synchronous_standby_names).
func standbyName(conninfo, cluster string) string {
	name := cluster
	for _, key := range []string{" fallback_application_name=", " application_name="} { // the last wins
		if _, rest, found := strings.Cut(" "+conninfo, key); strings.HasPrefix(rest, "'") {
			name, _, _ = conninfoValue(rest)
		} else if found {
			name = nextKeyword.Split(rest, 2)[0]
		}
	}
	return name
}

// nextKeyword ends a value without quotes. In pg_stat_wal_receiver.conninfo, that can have spaces.
var nextKeyword = regexp.MustCompile(` [a-z_]+=`)

// PostgreSQLWritable is an SQL expression that is true on a primary without a fence.
const PostgreSQLWritable = `(NOT pg_is_in_recovery() AND (SELECT coalesce(bool_or(datallowconn), true) FROM ` + pgApplications + ` d))`

func observePostgreSQL(ctx context.Context, s session) (Observed, error) {
	r, err := one(s.query(ctx, "SELECT extract(epoch FROM pg_postmaster_start_time()) AS id, "+PostgreSQLWritable+" AS writable"))
	return Observed{ID: r["id"], Primary: r["writable"] == "t"}, err
}
