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
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/policy/words"
)

// mariaControl controls a MariaDB server.
type mariaControl struct {
	session
	host string // host:port
	// replication has options of CHANGE MASTER TO: the account with which this server replicates from another
	// server. "" if the file has none.
	replication string
}

// mariaControlSettings are the settings of the session.
var mariaControlSettings = map[string]string{
	"wait_timeout":      strconv.Itoa(int(LockExpiry.Seconds())),
	"lock_wait_timeout": "1", // see mariaFence
	// With other defaults of the server or the account, statements of a fence or a promotion would fail.
	"max_statement_time": "0",
	"autocommit":         "1",
	"tx_read_only":       "0",
	"sql_safe_updates":   "0",
	"sql_select_limit":   "18446744073709551615",
	"max_join_size":      "18446744073709551615",
	"sql_mode":           "'STRICT_TRANS_TABLES'",
}

// controlMariaDB opens a session. The first line of text is a DSN, the second line has the options for replication.
func controlMariaDB(ctx context.Context, text string) (controller, error) {
	dsn, replication, _ := strings.Cut(text, "\n")
	cfg, _, err := ParseMariaDB(strings.TrimSpace(dsn))
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	cfg.Params = maps.Clone(mariaControlSettings)
	s, err := dialMariaDB(ctx, cfg)
	if err != nil {
		return nil, err
	}
	r, err := one(classified{s}.query(ctx, "SELECT version() AS version"))
	if err == nil {
		err = checkMariaVersion(r["version"])
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return mariaControl{classified{newInterruptible(s)}, cfg.Addr, strings.TrimSpace(replication)}, nil
}

// checkMariaVersion rejects servers without MASTER_DEMOTE_TO_SLAVE, and those of MySQL.
func checkMariaVersion(version string) error {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	tooOld := major < 10 || major == 10 && minor < 11
	if err != nil || !strings.Contains(version, "MariaDB") || tooOld {
		return &Error{StatementFailed, fmt.Errorf("found version %s, expected MariaDB 10.11 or newer", version)}
	}
	return nil
}

func (c mariaControl) address() string { return c.host }

const (
	mariaLock       = "SELECT GET_LOCK('pharos', 0) AS locked"
	mariaLockHolder = `
SELECT concat(user, ' from ', host, ', connection ', id) AS holder FROM information_schema.processlist WHERE id = IS_USED_LOCK('pharos')`
)

func (c mariaControl) lock(ctx context.Context) (holder string, err error) {
	r, err := one(c.query(ctx, mariaLock))
	if err != nil || r["locked"] == "1" {
		return "", err
	}
	rows, err := c.query(ctx, mariaLockHolder)
	if err != nil || len(rows) == 0 {
		return "just released", err
	}
	return rows[0]["holder"], nil
}

func (c mariaControl) unlock(ctx context.Context) error {
	_, err := c.query(ctx, "DO RELEASE_ALL_LOCKS()")
	return err
}

// mariaClients selects the sessions of applications: all except those of replication, of the server itself and of the
// account that Pharos uses here.
const mariaClients = `information_schema.processlist
WHERE user NOT IN ('system user', 'event_scheduler', substring_index(user(), '@', 1)) AND command NOT LIKE 'Binlog Dump%'`

func (c mariaControl) inspect(ctx context.Context) (Condition, error) {
	sources, err := c.query(ctx, mariaReplication)
	if denied(err) {
		obstacles, err := c.privileges(ctx, true)
		return Condition{Role: Unknown, Writable: true, Obstacles: obstacles}, err
	}
	if err != nil {
		return Condition{}, err
	}
	next, err := c.condition(ctx, sources)
	if err == nil {
		next.Obstacles, err = c.obstacles(ctx, sources)
	}
	return next, err
}

func (c mariaControl) inspectRole(ctx context.Context) (Condition, error) {
	sources, err := c.query(ctx, mariaReplication)
	if err != nil {
		return Condition{}, err
	}
	return c.condition(ctx, sources)
}

// condition reads the fence before the position, so that the position of a fenced server is final.
func (c mariaControl) condition(ctx context.Context, sources []row) (Condition, error) {
	r, err := one(c.query(ctx, "SELECT @@read_only AS fenced, locate("+mariaRejection+", @@init_connect) AS rejects, substring_index(user(), '@', 1) AS account"))
	if err != nil {
		return Condition{}, err
	}
	next := Condition{Writable: r["fenced"] == "0", Open: r["fenced"] == "0" && r["rejects"] == "0" && len(sources) == 0, Follows: mariaPrimary(sources)}
	sessions, err := listSessions(ctx, c)
	if err != nil {
		return Condition{}, err
	}
	next.Delay, next.DiskFull, next.Clients = mariaDelay(sources), sessions.diskFull(), len(sessions.clients(r["account"]))
	// Slave_IO_Running is Yes as soon as a replica has asked for the log. CHANGE MASTER has cleared the name of the file.
	next.Unanswered = len(sources) > 0 && sources[0]["Master_Log_File"] == ""
	next.State, err = mariaState(ctx, c, sources)
	return next, err
}

// mariaDelay returns the Delay of a server that replicates from these sources.
func mariaDelay(sources []row) *words.Obstacle {
	if len(sources) == 0 || sources[0]["SQL_Delay"] == "0" {
		return nil
	}
	return new(words.NewObstacle(fmt.Sprintf("MASTER_DELAY is %s s, and a promotion waits for it", sources[0]["SQL_Delay"]),
		"run STOP SLAVE; CHANGE MASTER TO MASTER_DELAY = 0; START SLAVE, but only while its primary works, because that deletes the received transactions"))
}

// mariaPrimary returns the host and port of the primary of a replica, or "".
func mariaPrimary(sources []row) string {
	if len(sources) == 0 {
		return ""
	}
	return net.JoinHostPort(sources[0]["Master_Host"], sources[0]["Master_Port"])
}

func (c mariaControl) open(ctx context.Context) error {
	sources, err := c.query(ctx, mariaReplication)
	if err != nil {
		return err
	}
	if len(sources) > 0 {
		return &Error{StatementFailed, fmt.Errorf("a replica of %s must not accept writes: promote it first", mariaPrimary(sources))}
	}
	_, err = c.query(ctx, `
BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR 1305, 1370 BEGIN END; -- the routine is not installed, which must not stop a rescue
  CALL pharos.keep_fence(FALSE);`+mariaAdmit+`
  SET GLOBAL read_only = 0;
END`)
	return err
}

// mariaQuickStop precedes STOP SLAVE. A semi-synchronous replica that stops tries to end its session at the primary.
// If that is unreachable, it waits 5 s by default, and at least 1 s. After KILL, the signal of STOP SLAVE interrupts the attempt.
const mariaQuickStop = `
  BEGIN
    DECLARE CONTINUE HANDLER FOR 1094, 1095 BEGIN END; -- the thread has just ended, or the privilege is missing
    SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = 1;
    FOR receiver IN (SELECT id FROM information_schema.processlist WHERE command = 'Slave_IO' AND @@rpl_semi_sync_slave_enabled) DO
      KILL CONNECTION receiver.id;
      DO sleep(0.05);
    END FOR;
  END;`

const mariaStopReceiving = "BEGIN NOT ATOMIC " + mariaQuickStop + " STOP SLAVE IO_THREAD; END"

func (c mariaControl) follow(ctx context.Context, primary string) error {
	sources, err := c.query(ctx, mariaReplication)
	if err != nil {
		return err
	}
	if mariaPrimary(sources) == primary {
		stopped, _ := stoppedReplication(sources[0])
		if stopped == "" {
			return nil
		}
		applies := stopped == notConnected && mariaDelay(sources) == nil
		if applies && errors.Is(c.awaitApplied(ctx), ErrBacklog) { // CHANGE MASTER TO would undo that work
			return c.resume(ctx)
		}
	}
	return c.changeSource(ctx, sources, primary)
}

// resume connects a replica with a backlog to its present primary again.
func (c mariaControl) resume(ctx context.Context) error {
	if err := c.fenceWaiting(ctx); err != nil {
		return err
	}
	if err := c.unblock(ctx); err != nil { // an account that is rejected can be replaced only after the backlog
		return err
	}
	return c.reconnect(ctx)
}

// changeSource makes a server with these sources replicate from a primary. It deletes the relay log.
func (c mariaControl) changeSource(ctx context.Context, sources []row, primary string) error {
	host, port, err := net.SplitHostPort(primary)
	if err != nil {
		return err
	}
	options := fmt.Sprintf("MASTER_HOST = '%s', MASTER_PORT = %s, %s", host, port, mariaHeartbeat)
	if c.replication != "" {
		options += ", " + c.replication
	}
	if len(sources) > 0 {
		if err := c.fenceWaiting(ctx); err != nil {
			return err
		}
		if err := c.unblock(ctx); err != nil { // STOP SLAVE waits for the replay
			return err
		}
		options += ", MASTER_USE_GTID = slave_pos"
	} else {
		if c.replication == "" {
			return &Error{InvalidDSN, errors.New(noReplicationAccount.String())}
		}
		// A restart after a crash starts without a fence. Connected clients must connect to the new primary.
		if _, err := c.fence(ctx); err != nil {
			return err
		}
		options += ", MASTER_DEMOTE_TO_SLAVE = 1"
	}
	// A former primary that still waits for semi-synchronous replicas applies changes late.
	_, err = c.query(ctx, `
BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR 1305, 1370 BEGIN END; -- the routines are not installed
  `+mariaQuickStop+`
  CALL pharos.keep_role(IF(pharos.pair_role() IS NULL, NULL, 'replica'));
  SET GLOBAL rpl_semi_sync_master_enabled = 0;
  STOP SLAVE;
  CHANGE MASTER TO `+options+`;
  START SLAVE;
END`)
	// ER_MASTER_INFO: a full disk leaves an empty file master.info, which no statement replaces.
	if e, is := errors.AsType[*mysql.MySQLError](err); is && e.Number == 1201 {
		return fmt.Errorf("%w: it can't read its file master.info", ErrRebuild)
	}
	if err != nil {
		return withoutPassword(err)
	}
	return c.connected(ctx)
}

// relay applies the relay log, because replicas get only the binary log. START SLAVE would delete the
// relay log while neither thread runs.
func (c mariaControl) relay(ctx context.Context) error {
	source, err := one(c.query(ctx, mariaReplication))
	stoppedCleanly := source["Slave_SQL_Running"] == "No" && source["Last_SQL_Error"] == ""
	receives := source["Slave_IO_Running"] != "No"
	if err == nil && stoppedCleanly && receives {
		_, err = c.query(ctx, mariaStartApplying)
	}
	if err != nil {
		return err
	}
	return c.unblock(ctx)
}

func (c mariaControl) discard(ctx context.Context) error {
	if err := c.unblock(ctx); err != nil {
		return err
	}
	_, err := c.query(ctx, "BEGIN NOT ATOMIC "+mariaQuickStop+" STOP SLAVE; RESET SLAVE; END")
	return err
}

func (c mariaControl) repoint(ctx context.Context, primary string) error {
	return c.follow(ctx, primary)
}

// rejectedWithin is the time in which a primary rejects a replica that has transactions which it lacks. Until then, the
// replica counts as connected.
const rejectedWithin = 300 * time.Millisecond

// connected waits until the replica is connected to its primary, and returns the reason if it is not.
func (c mariaControl) connected(ctx context.Context) error {
	var since time.Time
	for end := time.Now().Add(connectTimeout); ; {
		r, err := one(c.query(ctx, mariaReplication))
		if r["Slave_IO_Running"] != "Yes" {
			since = time.Time{}
		} else if since.IsZero() {
			since = time.Now()
		}
		switch {
		case err != nil || !since.IsZero() && time.Since(since) > rejectedWithin:
			return err
		case !since.IsZero():
		case r["Last_IO_Errno"] == "1236": // ER_MASTER_FATAL_ERROR_READING_BINLOG
			return fmt.Errorf("%w: %s", ErrRebuild, r["Last_IO_Error"])
		case time.Now().After(end):
			return &Error{StatementFailed, errors.New(cmp.Or(r["Last_IO_Error"], "not connected to the primary yet"))}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// applyTimeout is shorter than LockExpiry, so that a frozen owner does not keep its lock for long.
const applyTimeout = 2 * time.Second

// mariaPromote has the placeholder whether commits wait afterwards. Otherwise, the new primary would wait
// for replicas that still follow the former primary.
const mariaPromote = `
BEGIN NOT ATOMIC
  DECLARE waits BOOL DEFAULT ?;
  DECLARE disconnected INT DEFAULT 0;
  -- A session has just ended, or a privilege or a routine is missing, which must not stop a rescue.
  DECLARE CONTINUE HANDLER FOR 1094, 1095, 1305, 1370 BEGIN END;` + mariaDisconnect + `
  SET GLOBAL read_only = 1;
  STOP SLAVE;
  CALL pharos.keep_role(IF(waits OR pharos.pair_role() IS NOT NULL, 'primary', NULL));
  SET GLOBAL rpl_semi_sync_master_enabled = waits;
  RESET SLAVE ALL; -- last, because a repetition ends at a primary, and a new dump can make the statements above fail
END`

func (c mariaControl) promote(ctx context.Context, waits bool) error {
	sources, err := c.query(ctx, mariaReplication)
	if err != nil || len(sources) == 0 {
		return err // it is a primary already
	}
	if err := c.fenceWaiting(ctx); err != nil {
		return err
	}
	if err := c.applyReceived(ctx); err != nil {
		return err
	}
	_, err = c.query(ctx, strings.Replace(mariaPromote, "?", strconv.FormatBool(waits), 1))
	return err
}

// applyReceived stops receiving, and returns an error unless all received transactions are applied. RESET SLAVE ALL
// would delete the others. So would START SLAVE while neither thread runs.
func (c mariaControl) applyReceived(ctx context.Context) error {
	if err := await(ctx, c, mariaFinishStop, killTime+applyTimeout, "a STOP SLAVE of another session has not ended yet"); err != nil {
		return err
	}
	source, err := one(c.query(ctx, mariaReplication))
	if err != nil {
		return err
	}
	if source["Slave_IO_Running"] != "No" {
		if source["Slave_SQL_Running"] == "No" {
			if _, err := c.query(ctx, mariaStartApplying); err != nil {
				return err
			}
		}
		if _, err := c.query(ctx, mariaStopReceiving); err != nil {
			return err
		}
	}
	for end, last := time.Now().Add(applyTimeout), false; !last; {
		last = time.Now().After(end) // a KILL can take all that time, and only the next check shows its effect
		if source, err = one(c.query(ctx, mariaReplication)); err != nil {
			return err
		}
		if applied, err := c.reach(ctx, source["Gtid_IO_Pos"]); err != nil || applied {
			return err
		}
	}
	advice := "The replay has stopped. To lose the others for good, run STOP SLAVE; RESET SLAVE ALL"
	if source["Slave_SQL_Running"] == "Yes" {
		advice = "Wait: the replay continues, and the promotion is repeated. A restart of the server would delete the others"
	}
	return &Error{StatementFailed, fmt.Errorf("received transactions up to %s, but applied them only up to %s (%s). %s",
		source["Gtid_IO_Pos"], source["Gtid_Slave_Pos"], cmp.Or(source["Last_SQL_Error"], source["Slave_SQL_State"]), advice)}
}

func (c mariaControl) protect(ctx context.Context, replicas []State) error {
	wait := slices.ContainsFunc(replicas, func(r State) bool { return r.Confirms })
	_, err := c.query(ctx, fmt.Sprintf("SET GLOBAL rpl_semi_sync_master_enabled = %t", wait))
	return err
}

// needsRebuild relies on the primary's answer to the replica, which is part of the reason why that has stopped.
func (c mariaControl) needsRebuild(_ context.Context, replica State) (bool, error) {
	return strings.Contains(replica.StoppedError, "error 1236"), nil // ER_MASTER_FATAL_ERROR_READING_BINLOG
}

// withoutPassword removes the text of an error that quotes a part of the statement, such as a syntax error or a
// password that is too long.
func withoutPassword(err error) error {
	if e, is := errors.AsType[*mysql.MySQLError](err); is && strings.Contains(e.Message, "'") {
		return &Error{InvalidDSN, fmt.Errorf("CHANGE MASTER TO failed with error %d: check its options in credentials_file, or in the second line of admin_dsn_file", e.Number)}
	}
	return err
}

// interruptible is a session that can be closed during a query.
type interruptible struct {
	session
	mu   sync.Mutex // held during a query
	open context.Context
	cut  context.CancelFunc
}

func newInterruptible(s session) *interruptible {
	open, cut := context.WithCancel(context.Background())
	return &interruptible{session: s, open: open, cut: cut}
}

func (s *interruptible) query(ctx context.Context, text string) ([]row, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.open, cancel)()
	return s.session.query(ctx, text)
}

func (s *interruptible) close() {
	s.cut()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.session.close()
}
