package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// pgControl controls a PostgreSQL server from database postgres. That is the only database that stays open
// during a fence, and a lock exists only in one database.
type pgControl struct {
	session
	host, port string
	config     *pgconn.Config // for sessions in other databases
}

// pgControlSettings are the settings of the session.
var pgControlSettings = map[string]string{
	"idle_session_timeout": strconv.FormatInt(LockExpiry.Milliseconds(), 10),
	"lock_timeout":         "5s",
	"statement_timeout":    "0", // a canceled promotion would stay pending
	// With other defaults of the server or the account, statements would fail.
	"default_transaction_isolation": "read committed",
	"standard_conforming_strings":   "on",
	// These end the session during a long statement too, once its owner is gone or unreachable.
	"client_connection_check_interval": "2s",
	"tcp_keepalives_idle":              "4",
	"tcp_keepalives_interval":          "2",
	"tcp_keepalives_count":             "3",
}

// pgBegin returns the process ID, and lifts a limit that servers before version 17 would reject as a setting of the session.
const pgBegin = `
SELECT pg_backend_pid() AS pid, CASE WHEN current_setting('transaction_timeout', true) <> '0' THEN set_config('transaction_timeout', '0', false) END`

func controlPostgreSQL(ctx context.Context, dsn string) (controller, error) {
	cfg, err := ParsePostgreSQL(dsn)
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	cfg.Database = "postgres"
	maps.Copy(cfg.RuntimeParams, pgControlSettings)
	s, err := dialPostgreSQL(ctx, cfg)
	if err != nil {
		return nil, err
	}
	version := s.conn.ParameterStatus("server_version")
	major, _, _ := strings.Cut(version, ".")
	if n, err := strconv.Atoi(major); err == nil && n < 15 {
		s.close()
		return nil, &Error{StatementFailed, fmt.Errorf("found PostgreSQL %s, expected 15 or newer", version)}
	}
	r, err := one(classified{s}.query(ctx, pgBegin))
	if err == nil && !s.direct(r) {
		err = &Error{InvalidDSN, errPooled}
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return pgControl{classified{s}, cfg.Host, strconv.Itoa(int(cfg.Port)), cfg}, nil
}

func (c pgControl) address() string { return net.JoinHostPort(c.host, c.port) }

// The key of the lock is "pharos" in ASCII.
const (
	pgLock       = `SELECT pg_try_advisory_lock(x'706861726f73'::bigint) AS locked`
	pgLockHolder = `
SELECT format('%s from %s since %s', usename, coalesce(host(client_addr), 'a local socket'), date_trunc('second', backend_start)) AS holder
FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE ` + pgIsLock
	pgIsLock = `locktype = 'advisory' AND granted AND classid = x'7068'::int::oid AND objid = x'61726f73'::int::oid AND objsubid = 1`
)

func (c pgControl) lock(ctx context.Context) (holder string, err error) {
	r, err := one(c.query(ctx, pgLock))
	if err != nil || r["locked"] == "t" {
		return "", err
	}
	rows, err := c.query(ctx, pgLockHolder)
	if err != nil || len(rows) == 0 {
		return "just released", err
	}
	return cmp.Or(rows[0]["holder"], "user unknown"), nil
}

func (c pgControl) unlock(ctx context.Context) error {
	_, err := c.query(ctx, "SELECT pg_advisory_unlock_all()")
	return err
}

// PostgreSQLApplication is an SQL condition for the rows of pg_database that belong to applications. An interrupted DROP DATABASE
// leaves an invalid database. Nobody can connect to that, and ALTER DATABASE ends the session that tries to change it.
const PostgreSQLApplication = `datname <> 'postgres' AND NOT datistemplate AND ` + pgValid

const pgValid = `datconnlimit <> -2`

// pgApplications selects the databases that a fence closes.
const pgApplications = `(SELECT * FROM pg_database WHERE ` + PostgreSQLApplication + `)`

// pgStarting has the sessions that are not listed in pg_stat_activity yet, but may have passed the check of
// ALLOW_CONNECTIONS. Each holds a lock on its database from that check until it is listed.
const pgStarting = `
SELECT l.pid FROM pg_locks l JOIN ` + pgApplications + ` d ON d.oid = l.objid
WHERE l.locktype = 'object' AND l.classid = 'pg_database'::regclass
  AND NOT EXISTS (SELECT FROM pg_stat_activity a WHERE a.pid = l.pid AND a.datid IS NOT NULL)`

// settle waits until the sessions that are just starting are listed, or have ended. If the databases are closed, later
// sessions can't write. Clients that connect again and again must not count as writers.
func (c pgControl) settle(ctx context.Context) error {
	var before map[string]bool
	for {
		rows, err := c.query(ctx, pgStarting)
		if err != nil {
			return err
		}
		still := map[string]bool{}
		for _, r := range rows {
			if before == nil || before[r["pid"]] {
				still[r["pid"]] = true
			}
		}
		if len(still) == 0 {
			return nil
		}
		before = still
		select {
		case <-ctx.Done():
			return &Error{StatementFailed, fmt.Errorf("still waiting for the start of %s", words.Count(len(still), "session"))}
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// pgSessions has all sessions that can write to the databases of applications.
const pgSessions = `(
SELECT a.*, d.datname AS database, r.rolsuper AND current_setting('is_superuser') = 'off' AS protected
FROM pg_stat_activity a JOIN ` + pgApplications + ` d ON d.oid = a.datid LEFT JOIN pg_roles r ON r.oid = a.usesysid
WHERE a.backend_type <> 'autovacuum worker')`

// pgReceiver has the receiver of a replica, and the position that was applied just before.
const pgReceiver = `(SELECT pg_last_wal_replay_lsn() AS applied OFFSET 0) s LEFT JOIN pg_stat_wal_receiver w ON true`

// A replica that has applied more than its primary had at the promotion never receives anything new. It has no error: it
// waits, and streams the end of the former timeline for some milliseconds again and again.
const (
	pgStreaming = `w.status = 'streaming' AND w.written_lsn >= s.applied`
	pgDiverged  = `w.status = 'waiting' AND w.written_lsn < s.applied`
)

// pgForked reports whether a replica knows a later timeline, but can't follow it. If it is ahead by more than a segment, its
// primary rejects it, and SQL shows neither a connection nor an error.
const pgForked = `
SELECT coalesce(max(left(name, 8)) FILTER (WHERE name LIKE '%.history') > max(left(name, 8)) FILTER (WHERE length(name) = 24), false) AS forked
FROM pg_ls_waldir()`

// pgUnreadable reports whether a replica has received log that it can't replay, as after a reverted primary has overwritten
// the end of its log. It then ends each receiver before that connects. A backlog, a delay and a pause are other wait events.
// A stream that has broken off inside of a record looks the same. But it ends with a page, and few records have over 32 KiB.
const pgUnreadable = `
SELECT received > applied AND ((received - '0/0') % 8192 <> 0 OR received - applied > 32768)
  AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver)
  AND EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval') AS unreadable
FROM pg_last_wal_receive_lsn() received, pg_last_wal_replay_lsn() applied`

// pgTimeline returns the timeline of the newest log. A replica that has just begun to follow it does not show it elsewhere.
const pgTimeline = `SELECT ('x' || max(left(name, 8)))::bit(32)::int AS newest FROM pg_ls_waldir() WHERE length(name) = 24`

const pgCondition = `
SELECT (SELECT count(*) FROM ` + pgSessions + ` s) AS clients,
  EXISTS (SELECT FROM ` + pgApplications + ` d WHERE datallowconn) AS open,
  EXISTS (SELECT FROM ` + pgApplications + ` d WHERE NOT datallowconn) AS closed,
  CASE WHEN ` + pgStreaming + ` THEN w.sender_host END AS sender_host, w.sender_port, ` + pgDiverged + ` AS diverged,
  pg_is_in_recovery() AS recovers, ` + pgNames + `,
  current_setting('recovery_min_apply_delay') AS delay, CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AS paused
FROM ` + pgReceiver

func (c pgControl) inspect(ctx context.Context) (Condition, error) {
	obstacles, err := c.query(ctx, pgObstacles+" UNION ALL "+pgOverridden)
	if err != nil {
		return Condition{}, err
	}
	return c.condition(ctx, obstacles)
}

func (c pgControl) inspectRole(ctx context.Context) (Condition, error) { return c.condition(ctx, nil) }

func (c pgControl) condition(ctx context.Context, obstacles []row) (Condition, error) {
	next := Condition{Role: Unknown, Writable: true}
	for _, r := range obstacles {
		next.Obstacles = append(next.Obstacles, words.NewObstacle(r["cause"], r["next"]).VitalIf(r["vital"] == "t"))
	}
	if err := c.settle(ctx); err != nil {
		return Condition{}, err
	}
	r, err := one(c.query(ctx, pgCondition))
	if err != nil {
		return Condition{}, err
	}
	if _, err := repoint(r["conninfo"], "", ""); err != nil && r["recovers"] == "t" {
		next.Obstacles = append(next.Obstacles, words.NewObstacle(err.Error(), "run ALTER SYSTEM SET primary_conninfo = 'host=… user=…', then SELECT pg_reload_conf()"))
	}
	state, err := readPostgreSQL(ctx, c)
	if denied(err) && len(obstacles) > 0 {
		return next, nil // the obstacles name the privilege
	}
	if err != nil {
		return Condition{}, err
	}
	next.State = state
	if state.Role == Replica {
		next.Delay = pgDelay(r, state)
	}
	if state.Role == Primary || state.Stopped == notConnected {
		next.Name = ownName(r)
	}
	switch {
	case r["diverged"] == "t":
		next.Stopped = diverged
	case state.Role == Replica && state.Stopped == "" && r["sender_host"] == "":
		next.Stopped = notConnected // it connects again and again, but receives nothing
	}
	if received, is := next.Received.(WAL); is && next.Stopped != "" {
		r, err := one(c.query(ctx, pgTimeline))
		if newest, invalid := strconv.ParseUint(r["newest"], 10, 32); err == nil && invalid == nil {
			next.Received = WAL{max(received.Timeline, uint32(newest)), received.LSN}
		}
	}
	next.Clients, err = strconv.Atoi(r["clients"])
	if err != nil {
		return Condition{}, err
	}
	next.Open = state.Role == Primary && r["closed"] == "f"
	next.Writable = state.Role == Primary && (r["open"] == "t" || r["clients"] != "0")
	if r["sender_host"] != "" {
		next.Follows = net.JoinHostPort(r["sender_host"], r["sender_port"])
	}
	return next, nil
}

// pgDelay returns the Delay of a replica from the result of pgCondition.
func pgDelay(r row, replica State) *words.Obstacle {
	switch {
	case replica.LimitTooLow:
		return new(words.NewObstacle(limitTooLow, raiseLimit).VitalIf(true))
	case r["delay"] != "0":
		return new(words.NewObstacle("recovery_min_apply_delay is "+r["delay"], "set it to 0, and reload the server"))
	case r["paused"] == "t":
		return new(words.NewObstacle("replay is paused", "run SELECT pg_wal_replay_resume()"))
	}
	return nil
}

// pgAllowConnections changes the databases of applications. Its second parameter can handle the error of one database.
const pgAllowConnections = `
SET LOCAL synchronous_commit = local; -- a synchronous replica that is down would block this forever
SET LOCAL transaction_read_only = off; -- despite default_transaction_read_only
SELECT set_config('lock_timeout', '200ms', true) WHERE NOT %[1]t; -- see closeDatabases
DO $$
DECLARE d name;
BEGIN
  FOR d IN SELECT datname FROM ` + pgApplications + ` a WHERE datallowconn <> %[1]t LOOP
    BEGIN
      EXECUTE format('ALTER DATABASE %%I ALLOW_CONNECTIONS %[1]t', d);
      %[2]s
    END;
  END LOOP;
END $$`

// allowConnections changes every database that it can, and returns the error of the first other one.
func (c pgControl) allowConnections(ctx context.Context, allow bool) error {
	// A handler needs a subtransaction, with which pharos.commits_since would take a fence for a lost transaction.
	_, err := c.query(ctx, fmt.Sprintf(pgAllowConnections, allow, ""))
	if err != nil { // that has changed none
		_, _ = c.query(ctx, fmt.Sprintf(pgAllowConnections, allow, "EXCEPTION WHEN OTHERS THEN NULL;"))
	}
	return err
}

// closeDatabases ends the sessions of applications if an open transaction has changed a database, such as with GRANT.
func (c pgControl) closeDatabases(ctx context.Context) error {
	for end := time.Now().Add(effectTimeout); ; {
		err := c.allowConnections(ctx, false)
		if e, is := errors.AsType[*pgconn.PgError](err); !is || e.Code != "55P03" || time.Now().After(end) { // lock_not_available
			return err
		}
		if _, err := c.query(ctx, pgDisconnect); err != nil {
			return err
		}
	}
}

// pgFlush writes the end of the log to disk. A commit that was confirmed without that (synchronous_commit
// = off) would be missing in the position otherwise.
const pgFlush = `SET LOCAL synchronous_commit = local; SELECT pg_logical_emit_message(true, 'pharos', 'fenced')`

// fence executes each of its parts, even if an earlier part has failed. The first error names the cause.
func (c pgControl) fence(ctx context.Context) (disconnected int, err error) {
	if recovers, err := c.recovers(ctx); err != nil || recovers {
		return 0, err // a replica accepts no writes
	}
	closing := c.closeDatabases(ctx)
	ended := map[string]bool{}
	left, ending := c.endSessions(ctx, ended)
	// Clients return to a database that is still open, so further passes would never end.
	for left > 0 && closing == nil && ending == nil {
		if !supervise.Sleep(ctx, 10*time.Millisecond) {
			return len(ended), &Error{StatementFailed, fmt.Errorf("%s did not end", words.Count(left, "session"))}
		}
		left, ending = c.endSessions(ctx, ended)
	}
	if closing != nil || ending != nil { // one more pass ends the sessions that were just starting
		_ = c.settle(ctx)
		_, _ = c.endSessions(ctx, ended)
	}
	_, flushing := c.query(ctx, pgFlush)
	return len(ended), cmp.Or(closing, ending, flushing)
}

// endSessions ends the sessions of applications, and adds their process IDs to a set. It returns how many it has found.
func (c pgControl) endSessions(ctx context.Context, ended map[string]bool) (found int, err error) {
	sessions, err := c.query(ctx, pgDisconnect) // a session whose start hangs must not delay this
	if err == nil && len(sessions) == 0 {
		if err = c.settle(ctx); err == nil {
			sessions, err = c.query(ctx, pgDisconnect)
		}
	}
	for _, s := range sessions {
		if s["protected"] == "t" {
			err = &Error{PrivilegeMissing, fmt.Errorf("the session of superuser %s with process ID %s can't be ended: close it", s["usename"], s["pid"])}
			continue
		}
		ended[s["pid"]] = true
	}
	return len(sessions), err
}

// pgDisconnect returns the sessions of applications, and ends them.
const pgDisconnect = `SELECT pid, usename, protected, CASE WHEN NOT protected THEN pg_terminate_backend(pid) END FROM ` + pgSessions + ` s`

func (c pgControl) recovers(ctx context.Context) (bool, error) {
	r, err := one(c.query(ctx, "SELECT pg_is_in_recovery() AS recovers"))
	return r["recovers"] == "t", err
}

func (c pgControl) open(ctx context.Context) error {
	return c.allowConnections(ctx, true)
}

func (c pgControl) follow(ctx context.Context, primary string) error {
	return c.changePrimary(ctx, primary, c.connected)
}

func (pgControl) discard(context.Context) error { return errors.ErrUnsupported }

func (c pgControl) repoint(ctx context.Context, primary string) error {
	return c.changePrimary(ctx, primary, c.leftOthers)
}

// leftOthers waits until the replica receives nothing from any other server than its primary.
func (c pgControl) leftOthers(ctx context.Context, host, port string) error {
	for began := time.Now(); ; {
		r, err := one(c.query(ctx, "SELECT sender_host, sender_port FROM "+pgReceiver))
		disconnected := r["sender_host"] == ""
		followsPrimary := r["sender_host"] == host && r["sender_port"] == port
		if err != nil || disconnected || followsPrimary {
			return err
		}
		if time.Since(began) > connectTimeout {
			return errNotConnected
		}
		if err := c.unblockAfter(ctx, began); err != nil { // the process that replays also changes the primary
			return err
		}
		select {
		case <-ctx.Done():
			return errNotConnected
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// changePrimary changes the settings of a replica, and then calls wait.
func (c pgControl) changePrimary(ctx context.Context, primary string, wait func(ctx context.Context, host, port string) error) error {
	host, port, err := net.SplitHostPort(primary)
	if err != nil {
		return err
	}
	r, err := one(c.query(ctx, "SELECT pg_is_in_recovery() AS recovers, current_setting('primary_conninfo') AS conninfo"))
	if err != nil {
		return err
	}
	if r["recovers"] == "f" {
		return ErrRebuild
	}
	conninfo, err := repoint(r["conninfo"], host, port)
	if err != nil {
		return err
	}
	// The replication slot exists only at the former primary.
	if err := c.configure(ctx, "primary_conninfo", conninfo, "primary_slot_name", ""); err != nil {
		return err
	}
	return wait(ctx, host, port)
}

// relay has nothing to do: a replica also sends the log that it has not applied.
func (pgControl) relay(context.Context) error { return nil }

const (
	notConnected = "not connected to a primary"
	diverged     = "it has transactions that the primary lacks"
)

// errNotConnected has no reason, because PostgreSQL writes it only to its log.
var errNotConnected error = &Error{StatementFailed, errors.New("not connected to the primary yet; if this lasts, the log of this server has the reason")}

// whyNotConnected returns ErrRebuild for a replica that can never connect, and else errNotConnected.
func (c pgControl) whyNotConnected(ctx context.Context) error {
	r, err := one(c.query(ctx, "SELECT * FROM ("+pgForked+") f, ("+pgUnreadable+") u"))
	switch {
	case err != nil:
		return err
	case r["forked"] == "t":
		return fmt.Errorf("%w: %s", ErrRebuild, diverged)
	case r["unreadable"] == "t":
		return fmt.Errorf("%w; %w", errNotConnected, ErrUnreadableLog)
	}
	return errNotConnected
}

// connected waits until the replica receives changes from its primary, and returns the reason if it does not.
func (c pgControl) connected(ctx context.Context, host, port string) error {
	for began := time.Now(); ; {
		r, err := one(c.query(ctx, "SELECT sender_host, sender_port, "+pgStreaming+" AS streaming, "+pgDiverged+" AS diverged FROM "+pgReceiver))
		if err != nil {
			return err
		}
		found := r["sender_host"] == host && r["sender_port"] == port
		switch {
		case found && r["streaming"] == "t":
			return nil
		case found && r["diverged"] == "t":
			return fmt.Errorf("%w: %s", ErrRebuild, diverged)
		case time.Since(began) > connectTimeout:
			return c.whyNotConnected(ctx)
		}
		if err := c.unblockAfter(ctx, began); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return errNotConnected
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// configure changes settings of the server, given as names and values, and applies them.
func (c pgControl) configure(ctx context.Context, settings ...string) error {
	for i := 0; i < len(settings); i += 2 {
		text := "ALTER SYSTEM SET " + settings[i] + " = '" + strings.ReplaceAll(settings[i+1], "'", "''") + "'"
		if _, err := c.query(ctx, text); err != nil {
			return err
		}
	}
	_, err := c.query(ctx, "SELECT pg_reload_conf()")
	return err
}

// promotionTimeout is the time after which a promotion is reported as pending.
const promotionTimeout = time.Minute

func (c pgControl) promote(ctx context.Context, waits bool) error {
	r, err := one(c.query(ctx, "SELECT pg_is_in_recovery() AS recovers, "+pgLimitTooLow+" AS limit_too_low"))
	if err != nil || r["recovers"] == "f" {
		return err
	}
	if r["limit_too_low"] == "t" { // it may be the last server
		return &Error{StatementFailed, errors.New(limitTooLow + ": " + raiseLimit)}
	}
	if !waits { // the first commit would wait forever for the replicas of the former primary
		if err := c.stopWaiting(ctx); err != nil {
			return err
		}
	}
	// A query can delay the promotion, and its session could write before Open. Neither is worth a failed rescue.
	if _, err := c.query(ctx, pgDisconnect); err != nil && !denied(err) {
		return err
	}
	_, err = c.query(ctx, "SELECT pg_promote(false)") // it would look for the result only every 100 ms
	if denied(err) {
		return err
	}
	if err == nil {
		err = c.promoted(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrPending, err)
	}
	if _, err := c.query(ctx, pgDisconnect); !denied(err) { // pools have reconnected meanwhile
		return err
	}
	return nil
}

// promoted waits for the end of a promotion, which first applies the log.
func (c pgControl) promoted(ctx context.Context) error {
	for end := time.Now().Add(promotionTimeout); ; {
		err := await(ctx, c, "SELECT NOT pg_is_in_recovery() AS done", 100*time.Millisecond, "the server is still a replica")
		if err == nil || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
		if err := c.unblock(ctx); err != nil {
			return err
		}
	}
}

// pgHasLog reports whether a primary has the log file with a position. It has the same number on all timelines.
const pgHasLog = `
SELECT EXISTS (SELECT FROM pg_ls_waldir() WHERE name ~ ('^[0-9A-F]{8}' || right(pg_walfile_name('%s'::pg_lsn + 1), 16) || '$')) AS found`

func (c pgControl) needsRebuild(ctx context.Context, replica State) (bool, error) {
	next, is := replica.Received.(WAL)
	if !is || replica.Stopped == diverged {
		return true, nil
	}
	own, err := readPostgreSQL(ctx, c)
	if err != nil {
		return false, err
	}
	if written, is := own.Written.(WAL); is && written.Timeline < next.Timeline {
		return true, nil // this server was replaced, and opened again
	}
	r, err := one(c.query(ctx, fmt.Sprintf(pgHasLog, formatLSN(next.LSN))))
	return r["found"] == "f", err
}

func (c pgControl) protect(ctx context.Context, replicas []State) error {
	if len(replicas) == 0 {
		return c.stopWaiting(ctx)
	}
	state, err := readPostgreSQL(ctx, c)
	if err != nil {
		return err
	}
	var names []string
	connected := false
	for _, r := range replicas {
		names = append(names, `"`+strings.ReplaceAll(r.Name, `"`, `""`)+`"`)
		connected = connected || slices.ContainsFunc(state.Standbys, func(s Standby) bool { return s.Name == r.Name })
	}
	list := strings.Join(names, ", ")
	if !connected {
		return &Error{StatementFailed, fmt.Errorf("none of the replicas %s is connected: all commits would wait", list)}
	}
	return c.configure(ctx, "synchronous_standby_names", "ANY 1 ("+list+")")
}
