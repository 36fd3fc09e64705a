package database

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// pgPairObstacles returns the cause and the next step of each obstacle that WaitFor can't remove.
const pgPairObstacles = `
SELECT cause, next FROM (` + pgObstacles + `) o WHERE vital OR cause = 'privilege missing'
UNION ALL
SELECT 'privilege missing', format('run GRANT %s TO %I on the primary', privilege, current_user) FROM (VALUES
  ('pg_checkpoint', pg_has_role('pg_checkpoint', 'usage')),
  ('ALTER SYSTEM ON PARAMETER wal_retrieve_retry_interval', has_parameter_privilege('wal_retrieve_retry_interval', 'alter system'))
) p(privilege, granted) WHERE NOT granted
UNION ALL
SELECT format('synchronous_commit is %s, so that commits do not wait until the replica has them on disk', setting),
  'run ALTER SYSTEM SET synchronous_commit = on, then SELECT pg_reload_conf()'
FROM current_setting('synchronous_commit') setting WHERE setting NOT IN ('on', 'remote_apply')
  AND (SELECT source FROM pg_settings WHERE name = 'synchronous_commit') IN ('configuration file', 'command line')
UNION ALL
SELECT format('synchronous_commit is %s for %s, so that commits do not wait until the replica has them on disk', split_part(c, '=', 2), lower(kind) || ' ' || object),
  format('run ALTER %s %s RESET synchronous_commit on the primary', kind, object)
FROM pg_db_role_setting s LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) c,
  LATERAL (SELECT CASE WHEN setrole = 0 AND setdatabase <> 0 THEN 'DATABASE' ELSE 'ROLE' END AS kind,
    coalesce(nullif(concat_ws(' IN DATABASE ', quote_ident(rolname), quote_ident(datname)), ''), 'ALL') AS object) n
WHERE c ~* '^synchronous_commit=(?!(on|true|yes|1|remote_apply)$)'
UNION ALL
SELECT format('the replicas at %s share the name %L, so that each can confirm commits for the other', string_agg(DISTINCT host(client_addr), ' and '), lower(application_name)),
  '` + pgRename + `'
FROM pg_stat_replication WHERE flush_lsn IS NOT NULL AND application_name NOT IN ('pharos', 'pg_basebackup')
GROUP BY lower(application_name) HAVING count(DISTINCT client_addr) > 1
UNION ALL
SELECT format('recovery_min_apply_delay is %s, and a promotion waits for it', setting), 'set it to 0, and reload the server'
FROM current_setting('recovery_min_apply_delay') setting WHERE setting <> '0' AND pg_is_in_recovery()`

// pgHastySubscriptions returns the same for the subscriptions that acknowledge changes before a replica has them.
// WaitFor does not refuse for them: their remedy needs a session in a database that is fenced then.
const pgHastySubscriptions = `
SELECT format('synchronous_commit is %s for subscription %I, so that its publisher discards changes that the replica may lack', subsynccommit, subname) AS cause,
  format('run ALTER SUBSCRIPTION %I SET (synchronous_commit = on) in database %I on the primary', subname, datname) AS next
FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE subenabled AND subsynccommit !~* '^(on|true|yes|1|remote_apply)$'`

const pgRename = "give each member its own cluster_name and restart it, or its own application_name in primary_conninfo"

// pgNames has the settings from which ownName makes the name of this server as a replica.
const pgNames = `current_setting('cluster_name') AS cluster,
  CASE WHEN pg_has_role('pg_monitor', 'usage') THEN current_setting('primary_conninfo') END AS conninfo`

const pgPair = `
SELECT current_setting('synchronous_standby_names') AS names, ` + pgNames + `,
  (SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep') AS waiting, (SELECT system_identifier FROM pg_control_system()) AS identity,
  extract(epoch FROM pg_postmaster_start_time()) AS boot, timeline_id AS timeline, checkpoint_lsn AS checkpoint,
  pg_size_bytes(current_setting('wal_segment_size')) AS segment, (` + pgCollations + `) AS collations
FROM pg_control_checkpoint()`

// pgCollations returns Collations as JSON. It asks only for the oldest database with each version, because a pair is checked often.
const pgCollations = `
SELECT coalesce(json_object_agg(datcollversion, pg_database_collation_actual_version(oid)), '{}')
FROM (SELECT datcollversion, min(oid) AS oid FROM ` + pgApplications + ` a WHERE datcollversion IS NOT NULL GROUP BY datcollversion) d`

// checkpointSize is more than the bytes of log from the start of a checkpoint to its end.
const checkpointSize = 256

// ownName returns the name under which a server connects as a replica, from the columns pgNames.
func ownName(r row) string { return cmp.Or(standbyName(r["conninfo"], r["cluster"]), "walreceiver") }

var (
	// defaultName matches the names of replicas that nobody has named: PostgreSQL's and Debian's.
	defaultName = regexp.MustCompile(`^(walreceiver|\d+/main)$`)
	// keptName matches the names that a primary neither cuts nor escapes.
	keptName   = regexp.MustCompile(`^[ -~]{1,63}$`)
	quotedName = regexp.MustCompile(`"[^"]*"`)
)

// namesSeveral reports whether a value of synchronous_standby_names can match replicas with different names.
func namesSeveral(names string) bool {
	return strings.Contains(names, `"*"`) || strings.ContainsAny(quotedName.ReplaceAllString(names, ""), "*,")
}

// onlyStandby returns the value of synchronous_standby_names for one replica. Without ANY, the dead
// connection of a replica that has reconnected would block all commits until wal_sender_timeout.
func onlyStandby(name string) string { return `ANY 1 ("` + strings.ReplaceAll(name, `"`, `""`) + `")` }

// pgPulse needs few positions: each commit, each fence and each change of a database or role writes log.
const pgPulse = `
SELECT concat(pg_conf_load_time(), (SELECT array_agg(xmin) FROM pg_db_role_setting),
    CASE WHEN pg_is_in_recovery() THEN pg_get_wal_replay_pause_state() END) AS settings,
  CASE WHEN pg_is_in_recovery()
    THEN row(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), pg_is_wal_replay_paused(),
      (SELECT row(pid, status, received_tli) FROM pg_stat_get_wal_receiver()))::text
    ELSE row(pg_current_wal_insert_lsn(), pg_current_wal_flush_lsn(),
      (SELECT array_agg(row(pid, state, sync_state, flush_lsn)) FROM pg_stat_get_wal_senders()))::text END AS activity`

func (c pgControl) pulse(ctx context.Context, _ Role) (pulse, error) {
	r, err := one(c.query(ctx, pgPulse))
	return pulse{activity: r["activity"], settings: r["settings"]}, err
}

func (c pgControl) pair(ctx context.Context) (PairState, error) {
	r, err := one(c.query(ctx, pgPair))
	if err != nil {
		return PairState{}, err
	}
	obstacles := nameObstacles(ownName(r))
	if namesSeveral(r["names"]) {
		cause := fmt.Sprintf("synchronous_standby_names is '%s', so that other replicas can confirm commits", r["names"])
		obstacles = append(obstacles, words.NewObstacle(cause, "name only the other member of the pair"))
	}
	waiting, err1 := strconv.Atoi(r["waiting"])
	timeline, err2 := strconv.ParseUint(r["timeline"], 10, 32)
	checkpoint, err3 := parseLSN(r["checkpoint"]) // both a shutdown and the recovery after a crash end with one
	segment, err4 := strconv.ParseUint(r["segment"], 10, 64)
	var collations Collations
	err5 := json.Unmarshal([]byte(r["collations"]), &collations)
	return PairState{
		Waits: r["names"] != "", Waiting: waiting, Identity: r["identity"], Obstacles: obstacles,
		Boot: r["boot"], Resumed: WAL{uint32(timeline), checkpoint + checkpointSize}, Segment: segment, Collations: collations,
	}, cmp.Or(err1, err2, err3, err4, err5)
}

// pairSettings returns the result of pgPair, and the obstacles that WaitFor can't remove.
func (c pgControl) pairSettings(ctx context.Context) (settings row, obstacles []words.Obstacle, err error) {
	if settings, err = one(c.query(ctx, pgPair)); err != nil {
		return nil, nil, err
	}
	obstacles, err = c.queryObstacles(ctx, pgPairObstacles)
	return settings, append(obstacles, nameObstacles(ownName(settings))...), err
}

func (c pgControl) reviewPair(ctx context.Context, _ bool) ([]words.Obstacle, error) {
	return c.queryObstacles(ctx, pgPairObstacles+"\nUNION ALL"+pgHastySubscriptions)
}

// queryObstacles runs a query with the columns cause and next.
func (c pgControl) queryObstacles(ctx context.Context, query string) ([]words.Obstacle, error) {
	rows, err := c.query(ctx, query)
	return words.Each(rows, func(r row) words.Obstacle { return words.NewObstacle(r["cause"], r["next"]) }), err
}

// nameObstacles returns the reason why a primary can't wait for the replica with a name, nil if it can.
func nameObstacles(name string) []words.Obstacle {
	switch {
	case defaultName.MatchString(name):
		return []words.Obstacle{words.NewObstacle(fmt.Sprintf("this server has the default name '%s' as a replica, so that another replica could confirm commits for it", name), pgRename)}
	case !keptName.MatchString(name):
		return []words.Obstacle{words.NewObstacle(fmt.Sprintf("this server has the name '%s' as a replica, and a primary only recognizes names of up to 63 ASCII characters", name), pgRename)}
	}
	return nil
}

func (c pgControl) waitFor(ctx context.Context, replica State) error {
	_, obstacles, err := c.pairSettings(ctx)
	if err := refusal(obstacles, err); err != nil {
		return err
	}
	if err := c.require(ctx, replica.Name); err != nil {
		return err
	}
	// Each sender reads the setting itself, and confirms commits by the former value until then.
	others := "SELECT count(*) = 0 AS done FROM pg_stat_replication WHERE sync_priority > 0 AND lower(application_name) <> lower(" + pgLiteral(replica.Name) + ")"
	return await(ctx, c, others, effectTimeout, "another replica still confirms commits")
}

// require makes commits wait for the replica with a name, and returns when that is in effect. The
// checkpointer applies the setting, and does so before it begins a checkpoint. Only the second round
// proves that it had its signal by then.
func (c pgControl) require(ctx context.Context, name string) error {
	for range 2 {
		if err := c.setStandbys(ctx, onlyStandby(name)); err != nil {
			return err
		}
		if _, err := c.query(ctx, "CHECKPOINT"); err != nil {
			return err
		}
	}
	return nil
}

// setStandbys writes synchronous_standby_names, and returns when this session has loaded the file again.
func (c pgControl) setStandbys(ctx context.Context, names string) error {
	before, err := one(c.query(ctx, "SELECT extract(epoch FROM pg_conf_load_time()) AS loaded"))
	if err != nil {
		return err
	}
	if err := c.configure(ctx, "synchronous_standby_names", names); err != nil {
		return err
	}
	loaded := fmt.Sprintf("SELECT extract(epoch FROM pg_conf_load_time()) <> %s AND current_setting('synchronous_standby_names') = %s AS done", pgLiteral(before["loaded"]), pgLiteral(names))
	return await(ctx, c, loaded, effectTimeout, "synchronous_standby_names does not change: remove it from the command line of the server, and look for errors of the configuration in its log")
}

func pgLiteral(text string) string {
	return "E'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
}

// pgQuickReconnect are options of primary_conninfo. Without them, the backoff of TCP keeps a replica
// disconnected for up to a minute after a cut link is repaired.
var pgQuickReconnect = []setting{{"keepalives_idle", "1"}, {"keepalives_interval", "1"}, {"tcp_user_timeout", "5000"}}

func (c pgControl) prepareReplica(ctx context.Context, primary string) (started string, err error) {
	settings, obstacles, err := c.pairSettings(ctx)
	if err := refusal(obstacles, err); err != nil {
		return "", err
	}
	// The default of 5 s also delays a promotion that finds the replica between two attempts to connect.
	changes, connected := []string{"wal_retrieve_retry_interval", "200ms"}, pgStreaming
	if conninfo, changed := withDefaults(settings["conninfo"], pgQuickReconnect); changed {
		changes = append(changes, "primary_conninfo", conninfo)
		for _, s := range pgQuickReconnect { // the former connection lacks one of them
			connected += " AND w.conninfo LIKE '%" + s.key + "=%'"
		}
	}
	if err := c.configure(ctx, changes...); err != nil {
		return "", err
	}
	if err := c.require(ctx, primary); err != nil {
		return "", err
	}
	return "", await(ctx, c, "SELECT "+connected+" AS done FROM "+pgReceiver, effectTimeout, notConnected)
}

// stopWaiting ends synchronous replication. If there is none, it succeeds although the server refuses the setting.
func (c pgControl) stopWaiting(ctx context.Context) error {
	err := c.setStandbys(ctx, "")
	if err != nil {
		if r, _ := one(c.query(ctx, "SELECT "+pgWaits+" AS waits")); r["waits"] == "f" {
			return nil
		}
	}
	return err
}

func (c pgControl) endHolder(ctx context.Context) error {
	rows, err := c.query(ctx, "SELECT pid, pg_terminate_backend(pid) FROM pg_locks WHERE "+pgIsLock+" AND pid <> pg_backend_pid()")
	if err != nil || len(rows) == 0 {
		return err
	}
	ended := "SELECT count(*) = 0 AS done FROM pg_locks WHERE " + pgIsLock + " AND pid = " + pgLiteral(rows[0]["pid"])
	return await(ctx, c, ended, effectTimeout, "the session that has the lock does not end")
}

// flush commits a message, but only if a part of the log is not on disk. The message changes no row.
func (c pgControl) flush(ctx context.Context) error {
	_, err := c.query(ctx, `SET LOCAL synchronous_commit = local;
SELECT pg_logical_emit_message(true, 'pharos', '')
WHERE CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_insert_lsn() > pg_current_wal_flush_lsn() END`)
	return err
}
