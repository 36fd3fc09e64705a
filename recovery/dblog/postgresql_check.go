package dblog

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

// check returns an error if base backups or restores of the server would fail, or if its commits would wait for the store.
func (s *stream) check(ctx context.Context) error {
	const oldest, segment = 15, "16MB"
	text, err := s.value(ctx, "SHOW server_version_num")
	if err != nil {
		return err
	}
	version, err := strconv.Atoi(text)
	if version /= 10000; err != nil || version < oldest {
		return fmt.Errorf("found PostgreSQL %d, expected version %d or later", version, oldest)
	}
	if err := checkClient(ctx, version); err != nil {
		return err
	}
	if err := s.checkTablespaces(ctx); err != nil {
		return err
	}
	size, err := s.value(ctx, "SHOW wal_segment_size")
	if err != nil {
		return err
	}
	if size != segment {
		return fmt.Errorf("found wal_segment_size = %s, expected %s", size, segment)
	}
	return s.checkSynchronous(ctx)
}

// checkTablespaces returns an error if the server has additional tablespaces, which a base backup can't contain.
func (s *stream) checkTablespaces(ctx context.Context) error {
	names, err := s.value(ctx, "SELECT coalesce(string_agg(spcname, ', '), '') FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')")
	if err == nil && names != "" {
		err = fmt.Errorf("found the tablespace %s, expected only pg_default: move its tables there and drop it", names)
	}
	return err
}

var clientVersion = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// checkClient returns an error if pg_basebackup is older than the server.
func checkClient(ctx context.Context, server int) error {
	out, err := exec.CommandContext(ctx, "pg_basebackup", "--version").Output()
	if err != nil {
		return fmt.Errorf("pg_basebackup: %w: install the package postgresql-client-%d", err, server)
	}
	found := clientVersion.FindSubmatch(out)
	if found == nil {
		return fmt.Errorf("pg_basebackup --version: found %q, expected a version of PostgreSQL", out)
	}
	if version, err := strconv.Atoi(string(found[1])); err != nil || version < server {
		return fmt.Errorf("found pg_basebackup of PostgreSQL %s, expected that of the server or later: install the package postgresql-client-%d", found[1], server)
	}
	return nil
}

// checkSynchronous returns ErrSynchronous if the server treats this stream as a synchronous standby.
func (s *stream) checkSynchronous(ctx context.Context) error {
	names, err := s.value(ctx, "SHOW synchronous_standby_names")
	if err != nil {
		return err
	}
	separator := func(r rune) bool { return strings.ContainsRune(`(,)" `, r) }
	for name := range strings.FieldsFuncSeq(names, separator) {
		if name == "*" || strings.EqualFold(name, s.slot) {
			return fmt.Errorf("%w, because synchronous_standby_names is %q: name the standbys in it", ErrSynchronous, names)
		}
	}
	return nil
}
