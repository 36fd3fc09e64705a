package dblog

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/database"
)

// LimitLog drops the slot at the limit: a backup must never fill the disk of a database. Once the primary is known, it also
// drops the slots of former primaries.
func (p *postgreSQL) LimitLog(ctx context.Context, members []database.Login, slot Slot) (*Slot, error) {
	observed := database.Observe(ctx, database.PostgreSQL, members)
	slot.Limit = p.Limit
	primary, all := database.CurrentPrimary(observed)
	known := all == nil
	lacksCredentials := func(m database.Observed) bool { return errors.Is(m.Err, fs.ErrNotExist) }
	if slices.ContainsFunc(observed, lacksCredentials) { // that member may be the primary
		all = nil
	}
	var measured []Slot
	for _, m := range observed {
		own, writable, err := slot, false, m.Err
		if err == nil {
			writable, err = p.checkSlot(ctx, m.Login, known && !m.SameServer(primary), &own)
		}
		if !lacksCredentials(m) {
			all = errors.Join(all, err)
		}
		if writable {
			measured = append(measured, own)
		}
	}
	if len(measured) > 0 { // of several servers that accept writes, the worst state counts
		slot = slices.MaxFunc(measured, func(a, b Slot) int { return cmp.Or(a.Dropped.Compare(b.Dropped), cmp.Compare(a.Retained, b.Retained)) })
	}
	return &slot, all
}

// checkSlot updates s with the slot of a member that accepts writes. replaced reports that another server is the primary.
func (p *postgreSQL) checkSlot(ctx context.Context, login database.Login, replaced bool, s *Slot) (writable bool, err error) {
	dsn, err := database.PostgreSQL.DSN(login)
	if err != nil {
		return false, err
	}
	c := &stream{postgreSQL: &postgreSQL{Options{DSN: dsn}, p.slot}}
	defer c.close()
	if err := c.connectSQL(ctx); err != nil {
		return false, err
	}
	answer, err := c.value(ctx, "SELECT "+database.PostgreSQLWritable) // it may have been promoted meanwhile
	if answer == "f" && replaced {
		return false, c.drop(ctx)
	}
	if answer != "t" {
		return false, err
	}
	return true, c.limitSlot(ctx, s)
}

// limitSlot updates state with the slot of a server that accepts writes, and drops the slot at the limit.
func (s *stream) limitSlot(ctx context.Context, state *Slot) error {
	text, err := s.value(ctx, "SELECT coalesce(max(pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)), -1)::bigint FROM pg_replication_slots WHERE slot_name = '"+s.slot+"'")
	if err != nil {
		return err
	}
	retained, err := strconv.ParseInt(text, 10, 64) // -1 without a slot
	if err != nil {
		return err
	}
	own, err := s.value(ctx, "SHOW max_slot_wal_keep_size")
	if err != nil {
		return err
	}
	state.Retained, state.Unlimited = uint64(max(retained, 0)), own == "-1"
	switch {
	case state.Retained > state.Limit:
		if err := s.drop(ctx); err != nil {
			return err
		}
		state.Retained, state.Dropped = 0, time.Now()
	case retained >= 0:
		state.Dropped = time.Time{} // there is a new slot
	}
	return nil
}

// drop removes the slot if it exists, so that the server can delete its log.
func (s *stream) drop(ctx context.Context) error {
	const slot = " FROM pg_replication_slots WHERE slot_name = '"
	_, err := s.value(ctx, "SELECT count(pg_terminate_backend(active_pid, 5000))"+slot+s.slot+"'")
	if err == nil {
		_, err = s.value(ctx, "SELECT count(pg_drop_replication_slot(slot_name))"+slot+s.slot+"'")
	}
	return err
}
