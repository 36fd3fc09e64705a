package restorer

import (
	"context"
	"errors"
	"slices"

	"github.com/scloudstack/pharos/replication"
)

// turn is the claim of a place to be among the restores that its node runs at the same time. Restorer.mu guards it.
type turn struct {
	active   bool
	admitted chan struct{} // is closed when active becomes true
	stop     context.CancelCauseFunc
}

var errYields = errors.New("another restore needs the turn")

// inTurn calls restore when fewer than replication.MaxRestores others run. It calls it again if it had to give way.
func (p *place) inTurn(ctx context.Context, restore func(context.Context) error) error {
	for {
		attempt, stop := context.WithCancelCause(ctx)
		t := &turn{admitted: make(chan struct{}), stop: stop}
		p.locked(func() { p.turn = t; p.r.admit() })
		var err error
		select {
		case <-t.admitted:
			err = restore(attempt)
		case <-attempt.Done():
			err = attempt.Err()
		}
		p.locked(func() { p.turn = nil; p.r.admit() })
		yielded := errors.Is(context.Cause(attempt), errYields)
		stop(nil)
		if err == nil || !yielded {
			return err
		}
	}
}

// admit starts waiting restores in the order of their tasks, those of paused runs last. A run pauses if its restore
// makes no progress, so that restore gives way to those of other runs. The caller holds r.mu.
func (r *Restorer) admit() {
	var waiting, paused, stalled []*turn
	free := replication.MaxRestores
	for _, p := range r.places {
		if p.turn != nil && p.turn.active {
			free--
		}
	}
	for _, task := range r.tasks {
		switch p := r.places[task.Dataset]; {
		case p == nil || p.turn == nil || p.want.task.Run != task.Run:
		case !p.turn.active && !task.Paused:
			waiting = append(waiting, p.turn)
		case !p.turn.active:
			paused = append(paused, p.turn)
		case task.Paused:
			stalled = append(stalled, p.turn)
		}
	}
	for _, t := range stalled[:min(len(stalled), max(0, len(waiting)-free))] {
		t.stop(errYields)
	}
	for _, t := range slices.Concat(waiting, paused) {
		if free > 0 && !t.active {
			free, t.active = free-1, true
			close(t.admitted)
		}
	}
}
