package database

import (
	"context"
	"fmt"
)

// history returns the position at which this server was promoted.
func (c pgControl) history(ctx context.Context) (Position, error) {
	r, err := one(c.query(ctx, "SELECT pharos.promoted_at() AS position"))
	if err != nil {
		return nil, err
	}
	lsn, err := parseLSN(r["position"])
	return WAL{LSN: lsn}, err
}

// errant reads the log of a former primary. Positions are not enough, because a fenced server writes log too.
func (c pgControl) errant(ctx context.Context, history Position) (string, error) {
	if recovers, err := c.recovers(ctx); err != nil || recovers {
		return "", err // a replica accepts no writes
	}
	if _, err := c.query(ctx, pgFlush); err != nil {
		return "", err
	}
	start := formatLSN(history.(WAL).LSN)
	r, err := one(c.query(ctx, "SELECT pharos.commits_since('"+start+"') AS commits"))
	if err != nil || r["commits"] == "0" {
		return "", err
	}
	return fmt.Sprintf("%s after LSN %s", r["commits"], start), nil
}

// forgot leaves the question to the rebuild program.
func (pgControl) forgot(context.Context, Position) (bool, error) { return false, nil }
