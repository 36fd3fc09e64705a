package database

import (
	"context"
	"strings"
	"time"
)

// Unblock ends the sessions on a replica, also those of superusers, if they may keep it from applying its log: a long
// query or a dump. Call it repeatedly while waiting for that replica, because clients return. Promote and Follow
// do so themselves. It changes nothing on a primary, and on a replica whose replay is paused or delayed.
func (c *Control) Unblock(ctx context.Context) error {
	return c.change(func() error { return c.server.unblock(ctx) })
}

// pgBlocked reports whether the replay waits for a session, and whether this account can call pharos.end_queries.
const pgBlocked = `
SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup'
    AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%')) AS blocked,
  EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace WHERE nspname = 'pharos' AND proname = 'end_queries'
    AND has_schema_privilege(n.oid, 'usage') AND has_function_privilege(p.oid, 'execute')) AS installed`

func (c pgControl) unblock(ctx context.Context) error {
	r, err := one(c.query(ctx, pgBlocked))
	if err != nil || r["blocked"] != "t" {
		return err
	}
	end := pgDisconnect
	if r["installed"] == "t" {
		end = "SELECT pharos.end_queries()"
	}
	if _, err := c.query(ctx, end); !denied(err) { // the replay also continues after max_standby_streaming_delay
		return err
	}
	return nil
}

// unblockAfter is unblock for a wait that began at a time. Most waits are too short to need the round trip.
func (c pgControl) unblockAfter(ctx context.Context, began time.Time) error {
	if time.Since(began) < 100*time.Millisecond {
		return nil
	}
	return c.unblock(ctx)
}

// killTime is the time for which KILL can wait for a lock that its session holds, as in SLEEP().
const killTime = 2 * time.Second

// mariaUnblock has the placeholder for a position. It ends the sessions unless the replica reaches that soon: the
// list of sessions does not show a wait for a row.
const mariaUnblock = `
BEGIN NOT ATOMIC
  DECLARE disconnected INT DEFAULT 0;
  DECLARE late BOOL DEFAULT MASTER_GTID_WAIT(?, 0.1) <> 0;
  DECLARE CONTINUE HANDLER FOR 1094, 1095 BEGIN END; -- the session has just ended, or the privilege is missing
  IF late THEN` + mariaDisconnect + `
  END IF;
  SELECT late;
END`

func (c mariaControl) unblock(ctx context.Context) error {
	sources, err := c.query(ctx, mariaReplication)
	if err != nil || len(sources) == 0 {
		return err
	}
	applies := sources[0]["Slave_SQL_Running"] == "Yes"
	delayed := sources[0]["SQL_Remaining_Delay"] != ""
	if applies && !delayed {
		_, err = c.reach(ctx, sources[0]["Gtid_IO_Pos"])
	}
	return err
}

// reach runs mariaUnblock, and reports whether the replica has applied the position.
func (c mariaControl) reach(ctx context.Context, position string) (bool, error) {
	r, err := one(c.query(ctx, strings.Replace(mariaUnblock, "?", mariaString(position), 1)))
	return r["late"] == "0", err
}

// mariaFinishStop ends the sessions while another STOP SLAVE waits for a blocked replay. It would hold up each
// statement that changes the replication.
const mariaFinishStop = `
BEGIN NOT ATOMIC
  DECLARE disconnected INT DEFAULT 0;
  DECLARE done BOOL DEFAULT NOT EXISTS (SELECT * FROM information_schema.processlist WHERE state = 'Killing slave');
  DECLARE CONTINUE HANDLER FOR 1094, 1095 BEGIN END;
  IF NOT done THEN` + mariaDisconnect + `
  END IF;
  SELECT done;
END`
