package restorer

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

func TestShortagesAreSummedForEachHost(t *testing.T) {
	host := &machine.Host{Memory: 3e9, Pools: map[string]machine.Pool{"default": {Free: 15e9}}}
	place := func(name, node string, memory uint64) Status {
		return Status{Dataset: name, Machine: name, Node: node, Host: host, Place: machine.Place{Pool: "default", Memory: memory}}
	}
	report := Pack([]Status{{Dataset: "files", Node: "r1"}, place("a", "r1", 0), place("b", "r1", 1.5e9)})
	if report[2].Host != nil {
		t.Error("the report has the host twice")
	}
	thin := replication.Choice{Size: 100e9, Holes: 90e9, Machine: &machine.Needs{Memory: 2e9}}
	found := Shortages(append(Unpack(report), place("c", "r2", 0)), []replication.Choice{{}, thin, thin, thin})
	want := []string{
		"r1: found " + words.Bytes(3e9) + " of free memory, expected " + words.Bytes(3.5e9) + " for a and b",
		"r1: found 15 GB free in pool default, expected 20 GB for a and b",
	}
	if diff := cmp.Diff(want, words.Each(found, words.Obstacle.Cause)); diff != "" {
		t.Error(diff)
	}
}

func TestAlarmsOfAnExport(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		machine string
		copy    machine.Copy
		age     time.Duration
		want    policy.AlarmCode
	}{
		{"web", machine.Copy{State: machine.CopyReading}, time.Minute, ""},
		{"web", machine.Copy{State: machine.CopyReading, Paused: true}, time.Second, ""},
		{"web", machine.Copy{State: machine.CopyUnavailable, Paused: true}, time.Minute, policy.AlarmMachinePaused},
		{"web", machine.Copy{State: machine.CopyDamaged}, 0, policy.AlarmMachineDamaged},
		{"web", machine.Copy{State: machine.CopyUnflushed}, 0, policy.AlarmMachineDamaged},
		{"web", machine.Copy{State: machine.CopyShutOff}, time.Hour, policy.AlarmMachineCopyStuck},
		{"web.before-1", machine.Copy{State: machine.CopyDamaged}, time.Hour, ""},
		{"", machine.Copy{}, time.Hour, ""},
	} {
		a, _ := Export{Machine: c.machine, Copy: c.copy, Since: now.Add(-c.age)}.alarm(Status{Machine: "web"}, now)
		if a.Code != c.want {
			t.Errorf("%+v: found %q", c, a.Code)
		}
	}
}

func TestWarningOfQEMUThatCanCrash(t *testing.T) {
	for version, want := range map[uint64]int{0: 0, 7_002_015: 1, 10_000_002: 0} {
		place := Status{Host: &machine.Host{QEMU: version}}
		if found := place.Warnings(replication.Choice{Machine: &machine.Needs{}}); len(found) != want {
			t.Errorf("%d: found the warnings %q, expected %d", version, found, want)
		}
	}
}
