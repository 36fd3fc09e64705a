package lag

import (
	"errors"
	"testing"

	"github.com/scloudstack/pharos/database"
)

// TestLastRoleOutlastsASecondPrimary has a new server in place of a replica, beside a primary that does not answer.
func TestLastRoleOutlastsASecondPrimary(t *testing.T) {
	r := newRig()
	r.pass(3, "b", "c")
	r.errs["a"], r.states["b"] = errors.New("stopped"), &database.State{Role: database.Primary, Written: database.WAL{Timeline: 1, LSN: 10}}
	r.pass(3)
	restarted := newRig()
	restarted.now, restarted.errs, restarted.states = r.now, r.errs, r.states
	restarted.pass(1)
	reports := []Report{{Databases: []Status{restarted.current()}}, {Databases: []Status{r.current()}}}
	if m := Merge(Config{Databases: []database.Config{r.Config}}, r.now, reports...)[0].Member("a"); !m.WasPrimary {
		t.Errorf("found %+v, expected its last role", m)
	}
}
