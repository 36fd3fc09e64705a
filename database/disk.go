package database

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// pgSpill writes a temporary file of 100 kB, which needs neither log nor privileges. With temp_tablespaces,
// it would be on another disk than the tables.
const pgSpill = `
SET LOCAL work_mem = 64;
SET LOCAL temp_tablespaces = '';
SELECT count(*) FROM unnest(array_fill(repeat('x', 1000), ARRAY[100]))`

// DiskFull reports whether a server can't extend a file in its default tablespace. Its commits can succeed
// long after that, while they fit into the present pages and log files. It is always false for an
// engine whose commits hang instead: see State.Queued. Its errors are those of Read.
func (s *Server) DiskFull(ctx context.Context) (bool, error) {
	if s.engine.protocol.spill == "" {
		return false, nil
	}
	if s.session == nil {
		if err := s.connect(ctx); err != nil {
			return false, err
		}
	}
	_, err := s.session.query(ctx, s.engine.protocol.spill)
	if e, is := errors.AsType[*pgconn.PgError](err); is {
		switch e.Code {
		case "53100": // disk_full
			return true, nil
		case "53400": // temp_file_limit allows no further check, so a finding could never end
			return false, nil
		}
	}
	if err != nil {
		err = &Error{s.session.fault(err), withoutTimeout(ctx, err)}
		s.Close()
	}
	return false, err
}
