package database

import (
	"context"
	"errors"
	"time"

	"github.com/go-sql-driver/mysql"
)

// Watch is Connect for a session that stays open or is opened again and again. It fails with the fault Refused
// instead of taking a connection that a full server reserves for administrators: a fence may need that.
func Watch(ctx context.Context, engine Engine, admin Login) (*Control, error) {
	c, err := connect(ctx, engine, admin)
	if err != nil {
		return nil, err
	}
	r, err := one(c.server.query(ctx, engine.protocol.usesReserve))
	if err == nil && r["reserved"] == "1" {
		err = &Error{Refused, errors.New("only reserved connections are left: limit the applications to less than max_connections")}
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// These queries report whether the server has more sessions than applications can get.
const (
	mariaUsesReserve = `SELECT variable_value + 0 > @@max_connections AS reserved FROM information_schema.global_status WHERE variable_name = 'Threads_connected'`
	pgUsesReserve    = `
SELECT (count(*) > current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
  - coalesce(current_setting('reserved_connections', true)::int, 0))::int AS reserved
FROM pg_stat_activity WHERE backend_type = 'client backend'`
)

// reserveWait is the time for which Connect competes for the only reserved connection of a full MariaDB server. Each
// client that is about to be rejected takes it for a moment.
const reserveWait = 300 * time.Millisecond

// reserveTaken reports whether an error is ER_CON_COUNT_ERROR.
func reserveTaken(err error) bool {
	e, is := errors.AsType[*mysql.MySQLError](err)
	return is && e.Number == 1040
}
