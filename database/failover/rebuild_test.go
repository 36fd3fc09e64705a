package failover

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// localRegisters has the rules of the register, without Raft.
type localRegisters struct {
	mu     sync.Mutex
	index  uint64
	values map[string]register.Register
}

func (l *localRegisters) Get(name string) register.Register {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.values[name]
}

func (l *localRegisters) Commit(_ context.Context, c register.Change) (r register.Register, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index++
	l.values[c.Database], err = l.values[c.Database].Apply(c, register.Token{Index: l.index})
	return l.values[c.Database], err
}

// withoutRecords starts real programs.
var withoutRecords = replicaset.Cluster{
	Host:        replicaset.RealHost(),
	Entries:     func(context.Context) ([]policy.Entry, error) { return nil, nil },
	RunActivity: func([]policy.Entry, string, string) replicaset.RunActivity { return replicaset.RunActivity{} },
	Get:         func(string) register.Register { return register.Register{} },
}

// twoOwners returns two owners whose rebuild program appends its arguments to a file, and then runs a command.
func twoOwners(t *testing.T, command string) (first, second *pair, calls func() string) {
	file := filepath.Join(t.TempDir(), "calls")
	db := database.Config{
		Name: "orders", Members: []database.Member{{Site: "city-a"}, {Site: "city-b"}},
		Rebuild:  []string{"/bin/sh", "-c", `echo "$@" >>"$0"; ` + command, file, "db.{site}"},
		Failover: &database.Failover{Pair: [2]policy.SiteID{"city-a", "city-b"}},
	}
	c, log := Cluster{Registers: &localRegisters{values: map[string]register.Register{}}, Members: withoutRecords}, slog.New(slog.DiscardHandler)
	return newPair(db, c, log), newPair(db, c, log), func() string {
		text, _ := os.ReadFile(file)
		return string(text)
	}
}

func rebuildCityA(t *testing.T, p *pair, l *lease) error {
	return p.rejoins["city-a"].rebuild(t.Context(), l, replicaset.Source{Site: "city-b", Address: "10.2.0.20:5432"})
}

func TestOnlyOneOwnerRebuilds(t *testing.T) {
	first, second, calls := twoOwners(t, "true")
	late := second.lease("city-a")
	if err := rebuildCityA(t, first, first.lease("city-a")); err != nil {
		t.Fatal(err)
	}
	if err := rebuildCityA(t, second, late); !errors.Is(err, register.ErrRefused) {
		t.Errorf("the second owner got %v, expected a refusal", err)
	}
	if got := calls(); got != "db.city-a 10.2.0.20:5432\n" {
		t.Errorf("found the calls %q, expected one", got)
	}
	if second.rebuilding("city-a") {
		t.Error("the rebuild is still recorded after its success")
	}
}

func TestAnotherOwnerTakesUpARebuild(t *testing.T) {
	first, second, _ := twoOwners(t, "echo no space; false")
	if err := rebuildCityA(t, first, first.lease("city-a")); err == nil || !strings.HasSuffix(err.Error(), "no space") {
		t.Fatalf("got %v, expected the output of the program", err)
	}
	if !second.rebuilding("city-a") || second.rebuilding("city-b") {
		t.Fatal("expected a half-done rebuild of city-a only")
	}
	if err := second.release(t.Context(), "city-b", options{}); err == nil || !strings.Contains(err.Error(), "has not ended") {
		t.Errorf("a release got %v, expected that it waits for the rebuild", err)
	}
	start := time.Now()
	leased := func(p *pair, after time.Duration) bool {
		return p.rejoins["city-a"].leased(p.lease("city-a").Register, start.Add(after))
	}
	if leased(first, 0) {
		t.Error("the first owner waits for its own lease")
	}
	if !leased(second, 0) || !leased(second, leaseExpiry-1) {
		t.Error("the second owner does not wait for the lease")
	}
	if err := first.lease("city-a").commit(t.Context(), register.CompareAndSet); err != nil {
		t.Fatal(err)
	}
	if !leased(second, leaseExpiry) || leased(second, 2*leaseExpiry) {
		t.Errorf("expected that the lease ends %s after its renewal", leaseExpiry)
	}
}
