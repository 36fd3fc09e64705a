package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// mariaWaitsForever is true if commits wait for a replica without a time limit, as in a pair.
const mariaWaitsForever = "(@@rpl_semi_sync_master_enabled AND @@rpl_semi_sync_master_timeout = ~0)"

// mariaPairStatus returns one row. Uptime counts until the start of the statement, like unix_timestamp().
// A start of replication deletes the relay log too, unless one of its threads was running. See mariaStartApplying.
const mariaPairStatus = `
SELECT concat(unix_timestamp() - sum(IF(name = 'Uptime', number, 0)), '/', sum(IF(name LIKE 'Com%', IF(name LIKE 'Com_show%', -number, number), 0))) AS started,
  sum(IF(name LIKE '%wait_sessions', number, 0)) AS waiting, sum(IF(name LIKE '%master_clients', number, 0)) AS confirming,
  sum(IF(name LIKE '%get_ack', number, 0)) AS confirmed, sum(name LIKE '%slave_status' AND active) AS confirms, ` + mariaWaitsForever + ` AS forever,
  sum(name LIKE '%master_status' AND active) AND @@rpl_semi_sync_master_wait_point = 'AFTER_SYNC' AND @@rpl_semi_sync_master_wait_no_slave
    AND @@sync_binlog = 1 AND @@innodb_flush_log_at_trx_commit = 1 AS lossless
FROM (SELECT variable_name AS name, variable_value = 'ON' AS active, cast(IF(variable_value IN ('ON', 'OFF'), '0', variable_value) AS SIGNED) AS number
  FROM information_schema.global_status WHERE variable_name IN ('Uptime', 'Com_change_master', 'Com_start_slave', 'Com_start_all_slaves', 'Com_show_contributors',
    'Rpl_semi_sync_master_get_ack', 'Rpl_semi_sync_master_wait_sessions', 'Rpl_semi_sync_master_clients', 'Rpl_semi_sync_master_status', 'Rpl_semi_sync_slave_status')) s`

// mariaStartApplying starts the SQL thread beside a running IO thread, which keeps the relay log. It must not
// change PairState.Started, or a claim could not be repeated. The server counts all starts alike, so a
// statement that no application needs counts these, and mariaPairStatus subtracts them.
const mariaStartApplying = "BEGIN NOT ATOMIC START SLAVE SQL_THREAD; SHOW CONTRIBUTORS; END"

var mariaLossy = words.NewObstacle("commits do not wait until a replica has them and both logs are on disk, because semi-synchronous replication has timed out, "+
	"or rpl_semi_sync_master_wait_point, rpl_semi_sync_master_wait_no_slave, sync_binlog or innodb_flush_log_at_trx_commit was changed",
	"run CALL pharos.keep_role('primary')")

// mariaPulse leaves out the status variables: for any of them, the server adds up those of all sessions.
const mariaPulse = `
SELECT concat_ws(' ', @@gtid_binlog_pos, @@gtid_slave_pos, @@read_only, @@global.tx_read_only, length(@@init_connect), @@sync_binlog,
  @@innodb_flush_log_at_trx_commit, @@rpl_semi_sync_master_enabled, @@rpl_semi_sync_master_timeout, @@rpl_semi_sync_master_wait_point,
  @@rpl_semi_sync_master_wait_no_slave) AS activity`

// mariaReplicaPulse are columns of SHOW ALL SLAVES STATUS. The relay log changes with each start of replication.
var mariaReplicaPulse = []string{"Master_Host", "Master_Port", "Slave_IO_Running", "Slave_SQL_Running", "Gtid_IO_Pos", "Relay_Log_File", "Relay_Log_Space"}

func (c mariaControl) pulse(ctx context.Context, role Role) (pulse, error) {
	r, err := one(c.query(ctx, mariaPulse))
	if err != nil {
		return pulse{}, err
	}
	parts := []string{r["activity"]}
	if role == Primary {
		sessions, err := listSessions(ctx, c)
		return pulse{activity: fmt.Sprint(parts, sessions.replicasAndCommits())}, err
	}
	sources, err := c.query(ctx, mariaReplication)
	for _, source := range sources {
		parts = append(parts, words.Each(mariaReplicaPulse, func(column string) string { return source[column] })...)
	}
	return pulse{activity: fmt.Sprint(parts)}, err
}

// replicasAndCommits identifies the sessions of replicas, and those whose commit waits. The latter change each second.
func (all mariaSessions) replicasAndCommits() (list []string) {
	for _, r := range all {
		switch state := r["State"]; {
		case strings.HasPrefix(r["Command"], "Binlog Dump"):
			list = append(list, r["Id"])
		case state == "Commit", state == mariaNoSpace, strings.HasPrefix(state, "Waiting for semi-sync"):
			list = append(list, r["Id"], r["Time"])
		}
	}
	return list
}

func (c mariaControl) pair(ctx context.Context) (PairState, error) {
	r, _, obstacles, err := c.pairStatus(ctx)
	if err != nil {
		return PairState{}, err
	}
	if r["forever"] == "1" && r["lossless"] != "1" {
		obstacles = append(obstacles, mariaLossy)
	}
	state := PairState{Waits: r["forever"] == "1" && r["lossless"] == "1", Confirmed: r["confirmed"], Started: r["started"], Obstacles: obstacles}
	state.Waiting, err = strconv.Atoi(r["waiting"])
	if err != nil {
		return PairState{}, err
	}
	role, err := one(c.query(ctx, mariaInPair))
	if err != nil {
		return PairState{}, err
	}
	all, err := parseBinlogState(role["state"])
	var own, replicated GTIDs
	for _, g := range all {
		if g.from(role["server"]) {
			own = append(own, g)
		} else {
			replicated = append(replicated, g)
		}
	}
	state.Identity, state.Own, state.Replicated = role["paired"], own.String(), replicated.String()
	return state, err
}

const mariaInPair = `
BEGIN NOT ATOMIC
  DECLARE paired BOOL DEFAULT FALSE;
  DECLARE CONTINUE HANDLER FOR 1305, 1370 BEGIN END; -- the routine is not installed
  SET paired = pharos.pair_role() IS NOT NULL;
  SELECT paired, @@server_id AS server, @@gtid_binlog_state AS state;
END`

// pairObstacles returns the obstacles that WaitFor can't remove.
func (c mariaControl) pairObstacles(ctx context.Context) ([]words.Obstacle, error) {
	_, replica, obstacles, err := c.pairStatus(ctx)
	if err != nil {
		return nil, err
	}
	reviewed, err := c.reviewPair(ctx, replica)
	return append(reviewed, obstacles...), err
}

func (c mariaControl) reviewPair(ctx context.Context, replica bool) ([]words.Obstacle, error) {
	list, err := c.privileges(ctx, replica)
	if err != nil {
		return nil, err
	}
	gaps, err := c.listed(ctx, "pair_gaps", "the routines for a pair are missing")
	return append(list, gaps...), err
}

// pairStatus returns the result of mariaPairStatus, and the obstacles in the replication of the server.
func (c mariaControl) pairStatus(ctx context.Context) (status row, replica bool, obstacles []words.Obstacle, err error) {
	if status, err = one(c.query(ctx, mariaPairStatus)); err != nil {
		return nil, false, nil, err
	}
	sources, err := c.query(ctx, mariaReplication)
	if err != nil {
		return nil, false, nil, err
	}
	list := sourceObstacles(sources)
	if delay := mariaDelay(sources); delay != nil {
		list = append(list, *delay)
	}
	if len(sources) > 0 && sources[0]["Slave_SQL_Running"] == "No" && sources[0]["Last_SQL_Error"] != "" {
		list = append(list, words.NewObstacle("the replica can't apply the transactions that it confirms", "repair Last_SQL_Error in SHOW SLAVE STATUS, then run START SLAVE SQL_THREAD"))
	}
	if n := status["confirming"]; n != "0" && n != "1" && len(sources) == 0 {
		list = append(list, words.NewObstacle(n+" replicas can confirm commits, so that a former primary would not be fenced",
			"on each replica outside the pair, remove rpl_semi_sync_slave_enabled from the configuration, and run SET GLOBAL rpl_semi_sync_slave_enabled = 0; STOP SLAVE IO_THREAD; START SLAVE IO_THREAD"))
	}
	return status, len(sources) > 0, list, nil
}

// waitFor can't name the replica: MariaDB accepts the confirmation of any.
func (c mariaControl) waitFor(ctx context.Context, _ State) error {
	if err := refusal(c.pairObstacles(ctx)); err != nil {
		return err
	}
	if _, err := c.query(ctx, "CALL pharos.keep_role('primary')"); err != nil {
		return err
	}
	// After a timeout, semi-synchronous replication resumes when the replica has caught up.
	return await(ctx, c, "SELECT forever AND lossless AS done FROM ("+mariaPairStatus+") p", effectTimeout, "semi-synchronous replication does not resume")
}

func (c mariaControl) prepareReplica(ctx context.Context, _ string) (started string, err error) {
	if err := refusal(c.pairObstacles(ctx)); err != nil {
		return "", err
	}
	source, err := one(c.query(ctx, mariaReplication))
	if err != nil {
		return "", fmt.Errorf("the server is not a replica: %w", err)
	}
	if err := c.fenceIf(ctx, "TRUE"); err != nil {
		return "", err
	}
	if _, err := c.query(ctx, "BEGIN NOT ATOMIC CALL pharos.keep_fence(TRUE); CALL pharos.keep_role('replica'); END"); err != nil {
		return "", err
	}
	heartbeat, _ := strconv.ParseFloat(source["Slave_heartbeat_period"], 64) // the server sends 1.000, the driver returns 1
	if source["Connect_Retry"] == "1" && heartbeat == 1 {
		err = c.reconnect(ctx) // the settings of keep_role apply from the next connection
	} else {
		err = c.shortenTimers(ctx)
	}
	if err != nil {
		return "", err
	}
	status, err := one(c.query(ctx, mariaPairStatus))
	if err == nil && status["confirms"] != "1" {
		err = &Error{StatementFailed, errors.New("the replica does not confirm commits; the log of this server has the reason")}
	}
	return status["started"], err
}

// mariaHeartbeat is an option of CHANGE MASTER TO. That statement resets the period unless it has the option.
const mariaHeartbeat = "MASTER_HEARTBEAT_PERIOD = 1"

// shortenTimers makes a replica notice a lost connection and replace it quickly. It fails while the replica has a backlog:
// CHANGE MASTER TO would undo the transaction in progress, and commits would wait until the relay log is fetched again.
func (c mariaControl) shortenTimers(ctx context.Context) error {
	if err := c.awaitApplied(ctx); err != nil {
		return err
	}
	if _, err := c.query(ctx, mariaStopReceiving); err != nil {
		return err
	}
	if err := c.awaitApplied(ctx); err != nil { // a long transaction has arrived since the first check
		return cmp.Or(c.reconnect(ctx), err)
	}
	const change = "BEGIN NOT ATOMIC STOP SLAVE; CHANGE MASTER TO MASTER_CONNECT_RETRY = 1, " + mariaHeartbeat + "; START SLAVE; END"
	if _, err := c.query(ctx, change); err != nil {
		return err
	}
	return c.connected(ctx)
}

// awaitApplied returns ErrBacklog unless a replica applies all received transactions within a second. It ends no session.
func (c mariaControl) awaitApplied(ctx context.Context) error {
	source, err := one(c.query(ctx, mariaReplication))
	if err != nil {
		return err
	}
	r, err := one(c.query(ctx, "SELECT MASTER_GTID_WAIT("+mariaString(source["Gtid_IO_Pos"])+", 1) = 0 AS applied"))
	if err == nil && r["applied"] != "1" {
		return &Error{StatementFailed, ErrBacklog}
	}
	return err
}

// reconnect replaces the connection of a replica to its primary. The SQL thread continues, and so the relay log stays.
func (c mariaControl) reconnect(ctx context.Context) error {
	if _, err := c.query(ctx, "BEGIN NOT ATOMIC "+mariaQuickStop+" STOP SLAVE IO_THREAD; START SLAVE IO_THREAD; END"); err != nil {
		return err
	}
	return c.connected(ctx)
}

// fenceWaiting fences a replica that still waits like the primary of a pair. When its waiting is
// switched off, no client must be left to get a success.
func (c mariaControl) fenceWaiting(ctx context.Context) error {
	return c.fenceIf(ctx, mariaWaitsForever)
}

// fenceIf fences a server that accepts writes, if an SQL expression is true.
func (c mariaControl) fenceIf(ctx context.Context, condition string) error {
	r, err := one(c.query(ctx, "SELECT "+condition+" AND NOT @@read_only AS exposed"))
	if err == nil && r["exposed"] == "1" {
		_, err = c.fence(ctx)
	}
	return err
}

// stopWaiting leaves the role as it is, so that the primary waits again after a restart.
func (c mariaControl) stopWaiting(ctx context.Context) error { return c.protect(ctx, nil) }

func (c mariaControl) endHolder(ctx context.Context) error {
	r, err := one(c.query(ctx, `
BEGIN NOT ATOMIC
  DECLARE holder BIGINT DEFAULT coalesce(nullif(IS_USED_LOCK('pharos'), connection_id()), 0);
  DECLARE CONTINUE HANDLER FOR 1094 BEGIN END; -- the session has just ended
  IF holder THEN KILL CONNECTION holder; END IF;
  SELECT holder;
END`))
	if err != nil {
		return err
	}
	ended := fmt.Sprintf("SELECT NOT IS_USED_LOCK('pharos') <=> cast(x'%x' AS CHAR) + 0 AS done", r["holder"])
	return await(ctx, c, ended, effectTimeout, "the session that has the lock does not end")
}

// flush leaves out the binary log: its lock is held by commits that wait for a replica.
func (c mariaControl) flush(ctx context.Context) error {
	_, err := c.query(ctx, "FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS")
	return err
}
