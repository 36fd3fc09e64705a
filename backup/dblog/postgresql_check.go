package dblog

import (
	"context"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/database"
)

// check returns an error if base backups or restores of the server would fail, or if its commits would wait for the store.
// The version and the sizes change only with a restart of the server, which ends the connection.
func (s *stream) check(ctx context.Context) error {
	obstacles, err := database.PostgreSQLLogObstacles(func(name string) (string, error) { return s.value(ctx, "SHOW "+name) })
	if err != nil {
		return err
	}
	if len(obstacles) > 0 {
		return errors.New(obstacles[0].Cause())
	}
	return s.checkSynchronous(ctx)
}

// checkSynchronous returns ErrSynchronous if the server treats this stream as a synchronous standby.
func (s *stream) checkSynchronous(ctx context.Context) error {
	names, err := s.value(ctx, "SHOW synchronous_standby_names")
	if err != nil {
		return err
	}
	if database.NamesStandby(names, s.slot) {
		return fmt.Errorf("%w, because synchronous_standby_names is %q: name the standbys in it", ErrSynchronous, names)
	}
	return nil
}
