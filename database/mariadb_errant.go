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
	if h.last, err = parseBinlogState(r["state"]); err != nil {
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

// forgot misses a server that has written exactly as many other transactions since. The primary rejects one with more.
func (c mariaControl) forgot(ctx context.Context, history Position) (bool, error) {
	r, err := one(c.query(ctx, "SELECT @@server_id AS server, @@gtid_binlog_pos AS written"))
	if err != nil {
		return false, err
	}
	written, err := parseGTIDs(r["written"])
	h, _ := history.(gtidHistory)
	lacks := func(g GTID) bool { return g.from(r["server"]) && written.last(g.Domain).Sequence < g.Sequence }
	return slices.ContainsFunc(h.last, lacks), err
}
