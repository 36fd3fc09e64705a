package database

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// startMargin covers the resolution of the time at which a server has started.
const startMargin = 2 * time.Second

// Adopt prepares a fenced primary, whose data a restore has replaced, for Open. swapped is the time of that
// replacement by the clock of its host: a server that has started earlier still has its former data, and is an error.
// Afterwards no member that has changes from after the restored state can replicate from this server.
// reached is the text of the former primary's position that the restored data has, for History; "" if it is unknown.
func (c *Control) Adopt(ctx context.Context, swapped time.Time, reached string) error {
	return c.change(func() error {
		started, err := c.server.started(ctx)
		if err != nil {
			return err
		}
		if started.Add(startMargin).Before(swapped) {
			return fmt.Errorf("the server at %s runs since %s UTC, so it still has its former data", c.Address(), started.UTC().Format(time.DateTime))
		}
		return c.server.branch(ctx, reached)
	})
}

// ErrantSince is Errant for the transactions after an earlier position of this primary, which is given as its text.
func (c *Control) ErrantSince(ctx context.Context, position string) (string, error) {
	p, err := c.server.parse(position)
	if err != nil {
		return "", err
	}
	return c.Errant(ctx, p)
}

// unixTime returns the column "seconds" of the only row.
func unixTime(rows []row, err error) (time.Time, error) {
	r, err := one(rows, err)
	if err != nil {
		return time.Time{}, err
	}
	n, err := strconv.ParseInt(r["seconds"], 10, 64)
	return time.Unix(n, 0), err
}

func (c pgControl) started(ctx context.Context) (time.Time, error) {
	return unixTime(c.query(ctx, "SELECT floor(extract(epoch FROM pg_postmaster_start_time()))::bigint AS seconds"))
}

// parse leaves out the timeline, which errant does not need.
func (pgControl) parse(position string) (Position, error) {
	_, text, _ := strings.Cut(position, ":")
	lsn, err := parseLSN(text)
	return WAL{LSN: lsn}, err
}

// branch has nothing to do: the restore has begun a timeline.
func (pgControl) branch(context.Context, string) error { return nil }

func (c mariaControl) started(ctx context.Context) (time.Time, error) {
	return unixTime(c.query(ctx, `SELECT unix_timestamp() - CAST(variable_value AS SIGNED) AS seconds
FROM information_schema.global_status WHERE variable_name = 'UPTIME'`))
}

func (mariaControl) parse(position string) (Position, error) { return parseGTIDs(position) }

// mariaEndReaders ends the sessions of replicas, which are checked only when they connect.
const mariaEndReaders = `
  FOR reader IN (SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%') DO
    KILL CONNECTION reader.id;
  END FOR;`

// branch begins a new binary log. MariaDB has no timelines: the restored server would use the GTIDs of the
// abandoned transactions again, and a replica that has those would continue without an error.
func (c mariaControl) branch(ctx context.Context, reached string) error {
	r, err := one(c.query(ctx, "SELECT @@log_bin AS logs, @@server_id AS server, @@gtid_domain_id AS domain, unix_timestamp() AS now"))
	if err != nil || r["logs"] != "1" {
		return err
	}
	state, err := parseGTIDs(reached)
	if err != nil {
		return err
	}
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
// with which Errant compares a former primary.
func branched(state GTIDs, start GTID) GTIDs {
	start.Sequence = max(start.Sequence, state.last(start.Domain).Sequence+1)
	own := func(g GTID) bool { return g.Domain == start.Domain && g.Server == start.Server }
	return append(slices.DeleteFunc(slices.Clone(state), own), start)
}
