package database

import (
	"context"
	"errors"
	"fmt"
)

// follower and source are the parts of a Control that Rejoin needs of its two servers.
type (
	follower interface {
		Follow(ctx context.Context, primary string) error
	}
	source interface {
		Address() string
		NeedsRebuild(ctx context.Context, replica State) (bool, error)
	}
)

// Rejoin makes a member a replica of a primary with SQL, or returns ErrRebuild if that is impossible.
// stopped is the state of the member after an earlier attempt for this primary has failed, or nil. Only that
// shows whether the primary has the log that it needs: before, it can be a replica of the former primary.
func Rejoin(ctx context.Context, member follower, primary source, stopped *State) error {
	err := member.Follow(ctx, primary.Address())
	if err == nil || errors.Is(err, ErrRebuild) || stopped == nil {
		return err
	}
	if needed, _ := primary.NeedsRebuild(ctx, *stopped); needed {
		return fmt.Errorf("%w: the new primary has deleted log that it needs", ErrRebuild)
	}
	return err
}
