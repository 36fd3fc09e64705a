package dblog

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// check returns an error if base backups or restores of the server would fail, or if its commits would wait for the store.
// The version and the sizes change only with a restart of the server, which ends the connection.
func (s *stream) check(ctx context.Context) error {
	const oldest = 15
	text, err := s.value(ctx, "SHOW server_version_num")
	if err != nil {
		return err
	}
	version, err := strconv.Atoi(text)
	if version /= 10000; err != nil || version < oldest {
		return fmt.Errorf("found PostgreSQL %d, expected version %d or later", version, oldest)
	}
	for _, want := range [][2]string{{"wal_segment_size", "16MB"}, {"wal_block_size", "8192"}} {
		size, err := s.value(ctx, "SHOW "+want[0])
		if err != nil {
			return err
		}
		if size != want[1] {
			return fmt.Errorf("found %s = %s, expected %s", want[0], size, want[1])
		}
	}
	return s.checkSynchronous(ctx)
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
