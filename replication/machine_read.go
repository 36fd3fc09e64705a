package replication

import (
	"context"

	"github.com/scloudstack/pharos/recovery"
)

// OpenedMachine is the recovery point of a machine, whose disks can be read at any offset.
type OpenedMachine struct {
	*recovery.StoredMachine
	Point   recovery.Point
	Earlier []recovery.Point // the latest first

	repository *recovery.Repository
}

// OpenMachine opens the recovery point that a restore would write. It uses no destination of the request. The caller must
// close the result.
func (d Dataset) OpenMachine(ctx context.Context, r RestoreRequest) (*OpenedMachine, error) {
	m, err := d.pointMethod()
	if err != nil {
		return nil, err
	}
	stored, err := m.open(ctx, r.From, r.SkipDamaged)
	if err != nil {
		return nil, d.explain(ctx, r.From, err)
	}
	opened, selected := &OpenedMachine{repository: stored.Repository}, r.Selected
	r.Selected = func(p recovery.Point, earlier []recovery.Point) {
		if opened.Earlier = earlier; selected != nil {
			selected(p, earlier)
		}
	}
	if opened.Point, err = m.choose(stored, r); err == nil {
		opened.StoredMachine, err = stored.OpenMachine(ctx, opened.Point)
	}
	if err != nil {
		stored.Close()
		return nil, d.explain(ctx, r.From, err)
	}
	return opened, nil
}

// Close ends the requests to the store. No read may begin after it.
func (m *OpenedMachine) Close() {
	m.StoredMachine.Close()
	m.repository.Close()
}
