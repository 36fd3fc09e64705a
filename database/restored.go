package database

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// Adopt prepares a fenced primary, whose data a restore has replaced, for Open. installing is the time since
// the start of that replacement: a server that has run for longer still has its former data, and is an error.
// Afterwards no member that has changes from after the restored state can replicate from this server.
// reached is the position of the former primary that the restored data has, for History; nil if it is unknown.
func (c *Control) Adopt(ctx context.Context, installing time.Duration, reached Position) error {
	return c.change(func() error {
		up, err := c.server.uptime(ctx)
		if err != nil {
			return err
		}
		if up > installing {
			return fmt.Errorf("the server at %s has run for %s, so it still has its former data", c.Address(), up)
		}
		return c.server.branch(ctx, reached)
	})
}

// seconds returns the column "seconds" of the only row.
func seconds(rows []row, err error) (time.Duration, error) {
	r, err := one(rows, err)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(r["seconds"], 10, 64)
	return time.Duration(n) * time.Second, err
}

func (c pgControl) uptime(ctx context.Context) (time.Duration, error) {
	return seconds(c.query(ctx, "SELECT floor(extract(epoch FROM now() - pg_postmaster_start_time()))::bigint AS seconds"))
}

// branch has nothing to do: the restore has begun a timeline.
func (pgControl) branch(context.Context, Position) error { return nil }

func (c mariaControl) uptime(ctx context.Context) (time.Duration, error) {
	return seconds(c.query(ctx, "SELECT variable_value AS seconds FROM information_schema.global_status WHERE variable_name = 'UPTIME'"))
}

// mariaEndReaders ends the sessions of replicas, which are checked only when they connect.
const mariaEndReaders = `
  FOR reader IN (SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%') DO
    KILL CONNECTION reader.id;
  END FOR;`

// branch begins a new binary log. MariaDB has no timelines: the restored server would use the GTIDs of the
// abandoned transactions again, and a replica that has those would continue without an error.
func (c mariaControl) branch(ctx context.Context, reached Position) error {
	r, err := one(c.query(ctx, "SELECT @@log_bin AS logs, @@server_id AS server, @@gtid_domain_id AS domain, unix_timestamp() AS now"))
	if err != nil || r["logs"] != "1" {
		return err
	}
	state, _ := reached.(GTIDs)
	// No server commits a million transactions a second, so this number is beyond those of all earlier branches.
	start, err := parseGTIDs(r["domain"] + "-" + r["server"] + "-" + r["now"] + "000000")
	if err != nil {
		return err
	}
	_, err = c.query(ctx, `
BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR 1094 BEGIN END; -- the session has just ended`+mariaEndReaders+`
  RESET MASTER;
  SET GLOBAL gtid_binlog_state = '`+branched(state, start[0]).String()+`';`+mariaEndReaders+`
END`)
	return err
}

// branched returns the value of gtid_binlog_state that ends with start. It keeps the transactions of other servers,
// with which Stray compares a former primary.
func branched(state GTIDs, start GTID) GTIDs {
	start.Sequence = max(start.Sequence, state.last(start.Domain).Sequence+1)
	own := func(g GTID) bool { return g.Domain == start.Domain && g.Server == start.Server }
	return append(slices.DeleteFunc(slices.Clone(state), own), start)
}
