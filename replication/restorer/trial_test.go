package restorer

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/machine"
)

// asker returns a node with the role plan whose reports reach the rig at once, unless it is cut off.
func (r *rig) asker(reaches bool) *Asker {
	a := &Asker{Changed: func() {}}
	a.Places = func() []Status {
		if reaches {
			r.SetTrials(a.Open())
		}
		all := r.Status()
		all[0].Reported = time.Now()
		return all
	}
	return a
}

func TestTrialChangesNothing(t *testing.T) {
	withRig(t, func(r *rig) {
		r.start()
		try := func(a *Asker) error { return a.Try(context.Background(), "remote", task("", false).Choice) }
		r.must(try(r.asker(true)))
		r.failing.Store("try", true)
		if err := try(r.asker(true)); err == nil || !strings.Contains(err.Error(), "exit status 1") {
			t.Errorf("found %v, expected the error of the place", err)
		}
		if err := try(r.asker(false)); !errors.Is(err, ErrNoAnswer) {
			t.Errorf("found %v, expected no answer", err)
		}
		r.expectEvents("try", "try")
		r.expect("", "data=old")
	})
}

// A test machine that hangs says nothing about its processor, and must leave a rescue the time for its own trial.
func TestSilentLibvirtIsNoFaultOfTheProcessor(t *testing.T) {
	t.Parallel()
	socket := t.TempDir() + "/s"
	silent, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	rescue, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	p := &place{log: slog.New(slog.DiscardHandler)}
	err = p.tryProcessor(rescue, machine.URI("qemu+unix:///system?socket="+socket), "<domain/>")
	if !errors.Is(err, ErrProcessorUntested) || rescue.Err() != nil || p.processor != "" {
		t.Errorf("found the errors %v and %v and the tested processor %q, expected only that it is untested", err, rescue.Err(), p.processor)
	}
}

func TestTrialMapsOwners(t *testing.T) {
	withRig(t, func(r *rig) {
		r.start()
		c, a := task("", false).Choice, r.asker(true)
		r.must(json.Unmarshal([]byte(`{"owners": "4711:0", "names": {"users": {"4711": "root"}}}`), &c))
		r.must(a.Try(context.Background(), "remote", c))
		if got := a.Places()[0].Mapped; got.From != c.Owners || got.To != "0:0" {
			t.Errorf("found %+v, expected the number of root", got)
		}
	})
}

func TestRecordsOfAStoreStayAtItsPath(t *testing.T) {
	withRig(t, func(r *rig) {
		r.write("data/.pharos", "lease")
		r.start()
		r.set(task("a", true))
		r.expect(Installed, "data/.pharos=lease data=new data.before-a=old")
	})
}
