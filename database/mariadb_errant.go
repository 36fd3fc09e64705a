package database

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// gtidHistory has the transactions of a primary. GTIDs are not enough for this: after a promotion, two
// servers use the same sequence numbers.
type gtidHistory struct {
	server string // ID of the primary
	last   []GTID // of each server in each domain; then those that it has applied as a replica
	start  GTIDs  // of its binary log
}

// Covers implements Position.
func (h gtidHistory) Covers(other Position) bool {
	o, is := other.(GTIDs)
	return is && !slices.ContainsFunc(o, func(g GTID) bool { return !h.has(g) })
}

func (h gtidHistory) String() string { return GTIDs(h.last).String() }

func (h gtidHistory) has(g GTID) bool {
	if g.from(h.server) {
		return true // the primary may have written it after h was read
	}
	for _, own := range h.last {
		if own.Domain == g.Domain && own.Server == g.Server {
			return g.Sequence <= own.Sequence
		}
	}
	// A server that began as a copy has no record of the primaries before that.
	return g.Sequence < h.start.last(g.Domain).Sequence
}

// from reports whether the server with this ID has written the transaction.
func (g GTID) from(server string) bool { return strconv.FormatUint(uint64(g.Server), 10) == server }

// parseBinlogState reads gtid_binlog_state, which can have several GTIDs in a domain.
func parseBinlogState(text string) ([]GTID, error) {
	var list []GTID
	for field := range strings.SplitSeq(text, ",") {
		g, err := parseGTIDs(field)
		if err != nil {
			return nil, err
		}
		list = append(list, g...)
	}
	return list, nil
}

func (c mariaControl) history(ctx context.Context) (Position, error) {
	files, err := c.query(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}
	first, err := one(files[:min(1, len(files))], nil)
	if err != nil {
		return nil, err
	}
	r, err := one(c.query(ctx, fmt.Sprintf("SELECT @@server_id AS server, concat_ws(',', nullif(@@gtid_binlog_state, ''), nullif(@@gtid_slave_pos, '')) AS state, BINLOG_GTID_POS(x'%x', 4) AS start", first["Log_name"])))
	if err != nil {
		return nil, err
	}
	h := gtidHistory{server: r["server"]}
	h.last, err = parseBinlogState(r["state"])
	if err != nil {
		return nil, err
	}
	h.start, err = parseGTIDs(r["start"])
	return h, err
}

func (c mariaControl) errant(ctx context.Context, history Position) (string, error) {
	r, err := one(c.query(ctx, "SELECT @@server_id AS server, @@gtid_binlog_state AS state"))
	if err != nil {
		return "", err
	}
	own, err := parseBinlogState(r["state"])
	// A primary that was loaded from a dump has no record of earlier primaries, so only own GTIDs count.
	own = slices.DeleteFunc(own, func(g GTID) bool { return !g.from(r["server"]) || history.Covers(GTIDs{g}) })
	if err != nil || len(own) == 0 {
		return "", err
	}
	text := "up to GTID " + GTIDs(own).String()
	if h, is := history.(gtidHistory); is && len(own) == 1 {
		if i := slices.IndexFunc(h.last, func(g GTID) bool { return g.Domain == own[0].Domain && g.Server == own[0].Server }); i >= 0 {
			text += ", after " + GTIDs{h.last[i]}.String()
		}
	}
	return text, nil
}

// mariaSharedLog returns a position that covers all that a former primary has passed on. The successor in a pair was
// its replica. If that replica has got nothing since its start, it is the start of its last file: each start begins one.
// That is so if no replica has connected, or if commits have waited, none was confirmed, and it has never run alone.
// FLUSH STATUS may reset the counters. SHOW MASTER STATUS would wait for the commits that wait for a replica.
const mariaSharedLog = `
SELECT @@server_id AS server, coalesce(
    IF(` + mariaWaitsForever + ` AND (connections = '0' OR waited > 0 AND confirmed = '0' AND ran_alone = '0') AND counted = uptime,
      BINLOG_GTID_POS(last_file, 4), NULL),
    @@gtid_binlog_pos) AS shared
FROM (SELECT max(IF(variable_name = 'Slave_connections', variable_value, NULL)) AS connections,
    max(IF(variable_name = 'Rpl_semi_sync_master_get_ack', variable_value, NULL)) AS confirmed,
    sum(IF(variable_name REGEXP '^Rpl_semi_sync_master_(yes_tx|no_tx|wait_sessions)$', variable_value, 0)) AS waited,
    max(IF(variable_name = 'Rpl_semi_sync_master_no_times', variable_value, NULL)) AS ran_alone,
    max(IF(variable_name = 'Uptime_since_flush_status', variable_value, NULL)) AS counted,
    max(IF(variable_name = 'Uptime', variable_value, NULL)) AS uptime,
    max(IF(variable_name = 'Binlog_snapshot_file', variable_value, NULL)) AS last_file
  FROM information_schema.global_status) s`

// forgot can't compare the end of the log: a reverted server may have written exactly as many other transactions since.
func (c mariaControl) forgot(ctx context.Context, history Position) (bool, error) {
	r, err := one(c.query(ctx, mariaSharedLog))
	if err != nil {
		return false, err
	}
	shared, err := parseGTIDs(r["shared"])
	h, _ := history.(gtidHistory)
	lacks := func(g GTID) bool { return g.from(r["server"]) && shared.last(g.Domain).Sequence < g.Sequence }
	return slices.ContainsFunc(h.last, lacks), err
}
