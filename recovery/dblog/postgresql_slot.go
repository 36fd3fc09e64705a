package dblog

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/database"
)

// Check updates the state of a slot, and drops it at the limit: a backup must never fill the disk of a database. It also
// drops the slots of former primaries. It needs neither the store nor a lease.
func (s *Slot) Check(ctx context.Context, dsns []string, name string) error {
	newest, err := newestTimeline(ctx, dsns)
	if err != nil {
		return err
	}
	var all error
	for _, dsn := range dsns {
		all = errors.Join(all, s.check(ctx, dsn, name, newest))
	}
	return all
}

// newestTimeline returns the newest timeline of the servers that accept writes.
func newestTimeline(ctx context.Context, dsns []string) (newest string, err error) {
	var all error
	for _, dsn := range dsns {
		s := &stream{Postgres: &Postgres{DSN: dsn}}
		err := s.connectSQL(ctx)
		var timeline string
		if err == nil {
			timeline, err = s.timeline(ctx)
		}
		s.close()
		newest, all = max(newest, timeline), errors.Join(all, err)
	}
	if newest == "" {
		return "", errors.Join(errors.New("no member accepts writes"), all)
	}
	return newest, nil
}

// timeline returns the timeline of a server that accepts writes, or "" for a replica or a fenced server.
func (s *stream) timeline(ctx context.Context) (string, error) {
	return s.value(ctx, "SELECT CASE WHEN "+database.PostgreSQLWritable+" THEN left(pg_walfile_name(pg_current_wal_lsn()), 8) ELSE '' END")
}

func (s *Slot) check(ctx context.Context, dsn, name, newest string) error {
	c := &stream{Postgres: &Postgres{DSN: dsn, Slot: name}}
	defer c.close()
	if err := c.connectSQL(ctx); err != nil {
		return err
	}
	timeline, err := c.timeline(ctx)
	if err != nil {
		return err
	}
	if timeline < newest { // not just another DSN: several can lead to the primary
		return c.drop(ctx)
	}
	retained, err := c.value(ctx, "SELECT coalesce(max(pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)), -1)::bigint FROM pg_replication_slots WHERE slot_name = '"+name+"'")
	if err != nil {
		return err
	}
	bytes, err := strconv.ParseInt(retained, 10, 64)
	if err != nil {
		return err
	}
	own, err := c.value(ctx, "SHOW max_slot_wal_keep_size")
	if err != nil {
		return err
	}
	s.Retained, s.Unlimited = uint64(max(bytes, 0)), own == "-1"
	switch {
	case s.Retained > s.Limit:
		if err := c.drop(ctx); err != nil {
			return err
		}
		s.Retained, s.Dropped = 0, time.Now()
	case bytes >= 0:
		s.Dropped = time.Time{} // there is a new slot
	}
	return nil
}

// drop removes the slot if there is one, so that the server can delete its log.
func (s *stream) drop(ctx context.Context) error {
	const slot = " FROM pg_replication_slots WHERE slot_name = '"
	_, err := s.value(ctx, "SELECT count(pg_terminate_backend(active_pid, 5000))"+slot+s.Slot+"'")
	if err == nil {
		_, err = s.value(ctx, "SELECT count(pg_drop_replication_slot(slot_name))"+slot+s.Slot+"'")
	}
	return err
}
