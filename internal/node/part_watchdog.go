package node

import (
	"context"
	"errors"
	"time"

	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy/decide"
)

// watchdogPart reports to the service manager that the loop responds.
func (n *Node) watchdogPart(*builder) (part, error) {
	return part{name: "watchdog", run: n.runWatchdog}, nil
}

func (n *Node) runWatchdog(ctx context.Context) error {
	return n.manager.watch(ctx, func(ctx context.Context) error {
		_, err := n.loop.queryState(ctx, func(*decide.State, time.Time) struct{} { return struct{}{} })
		if errors.Is(err, disk.ErrStopping) {
			return nil
		}
		return err
	})
}
