package lag

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

func TestWrites(t *testing.T) {
	fails := func(fault database.Fault) func(*rig) {
		return func(r *rig) { r.errs["a"] = &database.Error{Fault: fault, Err: errors.New("failed")} }
	}
	dead, rejected, healthy := fails(database.Unreachable), fails(database.LoginRejected), func(*rig) {}
	noFiles := func(r *rig) { r.errs = map[string]error{"a": fs.ErrNotExist, "b": fs.ErrNotExist, "c": fs.ErrNotExist} }
	orphans := func(r *rig) { dead(r); r.states["b"].Stopped, r.states["c"].Stopped = "lost", "lost" }
	promoted := func(r *rig) {
		r.states["b"] = &database.State{Role: database.Primary, Written: database.WAL{Timeline: 2, LSN: 2000}}
	}
	type nodes = []func(*rig)
	for name, tc := range map[string]struct {
		nodes nodes
		want  string
	}{
		"healthy":                   {nodes{healthy, noFiles}, "writable [a]"},
		"dead or hung":              {nodes{noFiles, dead, dead}, "no-reply [a]"},
		"restarting":                {nodes{fails(database.Restarting), dead}, "no-reply [a]"},
		"dead for the only node":    {nodes{dead}, "no-reply [a]"},
		"dead for the replicas too": {nodes{noFiles, orphans}, "no-reply [a]"},
		"one node reaches it":       {nodes{dead, dead, healthy}, "writable [a]"},
		"only one node can try":     {nodes{noFiles, dead}, "unknown [a]"},
		"it rejects a login":        {nodes{dead, dead, rejected}, "unknown [a]"},
		"no node can measure":       {nodes{noFiles, noFiles}, "unknown [a]"},
		"read-only":                 {nodes{noFiles, func(r *rig) { r.states["a"].ReadOnly = true }}, "read-only [a]"},
		"full disk":                 {nodes{func(r *rig) { r.states["a"].Queued, r.idle = true, true }}, "hanging [a]"},
		"busy":                      {nodes{func(r *rig) { r.states["a"].Queued = true }}, "writable [a]"},
		"idle":                      {nodes{func(r *rig) { r.idle = true }}, "writable [a]"},
		"no synchronous replica":    {nodes{func(r *rig) { r.states["a"].Required = 1 }}, "unconfirmed [a]"},
		"only replicas":             {nodes{func(r *rig) { r.states["a"].Role = database.Replica; r.catchUp("a") }}, "no-primary []"},
		"two primaries":             {nodes{promoted}, "several-primaries [a b]"},
		"a fenced former primary":   {nodes{func(r *rig) { promoted(r); r.states["a"].ReadOnly = true }}, "writable [b]"},
		"a dead former primary":     {nodes{func(r *rig) { promoted(r); dead(r) }}, "writable [b]"},
	} {
		var rigs []*rig
		for _, change := range tc.nodes {
			r := newRig()
			r.pass(3, "b", "c")
			change(r)
			rigs = append(rigs, r)
		}
		after := func(seconds int) string {
			var reports []Report
			for _, r := range rigs {
				r.pass(seconds)
				reports = append(reports, Report{Databases: []Status{r.current()}})
			}
			now := rigs[0].now.Add(300 * time.Millisecond)
			w := Merge(Config{[]database.Config{rigs[0].Config}}, now, reports...)[0].Writes(now)
			if seconds == 1 && w.Fail() {
				t.Errorf("%s: found %+v after one measurement", name, w)
			}
			return fmt.Sprint(w.State, " ", w.Sites)
		}
		after(1)
		if found := after(2); found != tc.want {
			t.Errorf("%s: found %q after 3 s, expected %q", name, found, tc.want)
		}
	}
}

func TestFullDiskFailsWrites(t *testing.T) {
	now := time.Now()
	s := Status{Database: "orders", Members: []Member{{Site: "city-a", Role: database.Primary, DiskFull: now.Add(-time.Minute)}}}
	alarms, _ := Alarms([]Status{s}, nil, nil, now)
	if w := s.Writes(now); w.State != policy.DiskFull || len(alarms) != 1 || alarms[0].Severity != policy.Critical {
		t.Errorf("found %+v and the alarms %+v, expected a full disk with a critical alarm", w, alarms)
	}
}

func TestFullDiskOutlastsFailedChecks(t *testing.T) {
	began := time.Now()
	for _, tt := range []struct {
		fault database.Fault
		after time.Duration
		full  bool
	}{
		{database.StatementFailed, diskInterval, true},
		{database.Refused, time.Hour, true},
		{database.StatementFailed, diskExpiry, false},
		{database.PrivilegeMissing, diskExpiry, false},
	} {
		var m member
		m.noteDisk(true, nil, began)
		m.noteDisk(false, &database.Error{Fault: tt.fault, Err: errors.New("failed")}, began.Add(tt.after))
		if full := !m.diskFull.IsZero(); full != tt.full {
			t.Errorf("%s after %s: found a full disk: %t, expected %t", tt.fault, tt.after, full, tt.full)
		}
	}
}
