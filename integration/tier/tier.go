// Package tier marks the command that runs a test. A test without a mark runs in 'make test'.
//
//	tier.System(t)                               // make test-system: needs root or a real peer
//	tier.Soak(t, 3*time.Minute)                  // a scenario of make soak, with its usual duration
//	tier.Soak(t, time.Minute, tier.AlsoSystem)   // the same, with a short form in make test-system
//	tier.Bench(t)                                // make bench: needs an idle machine
//
// The mark is the first statement of a test or subtest, and skips it visibly in the other tiers. A
// parent of marked subtests only starts them: integration/runner runs it to list the scenarios.
//
// The runner selects the tier with PHAROS_TIER, and gives scenarios a new seed with PHAROS_SEED.
package tier

import (
	"cmp"
	"encoding/json"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Name is a tier, named by its target in the Makefile.
type Name string

// The tiers. No marked test runs in Listing: it only reports its Mark.
const (
	Testing       Name = "test"
	SystemTesting Name = "test-system"
	Soaking       Name = "soak"
	Benchmarking  Name = "bench"
	Packaging     Name = "test-packages"
	Listing       Name = "list"
)

// The environment variables that the runner sets.
const (
	Variable     = "PHAROS_TIER"
	SeedVariable = "PHAROS_SEED"
)

// Attribute is the key of the test attribute (testing.T.Attr) with the Mark of a skipped test, as JSON.
const Attribute = "tier"

// Mark says where and how a test runs.
type Mark struct {
	Tiers    []Name
	Duration time.Duration `json:",omitzero"` // usual in soak, on two cores
	Seeded   bool          `json:",omitzero"`
	Alone    bool          `json:",omitzero"`
	Peer     string        `json:",omitzero"`
}

// Option adds to the Mark of a scenario.
type Option func(*Mark)

// AlsoTest runs the short form of a scenario in 'make test'.
func AlsoTest(m *Mark) { m.Tiers = append(m.Tiers, Testing) }

// AlsoSystem runs the short form of a scenario in 'make test-system'.
func AlsoSystem(m *Mark) { m.Tiers = append(m.Tiers, SystemTesting) }

// AlsoBench runs the series of a test in 'make bench', where it checks its limits on speed.
func AlsoBench(m *Mark) { m.Tiers = append(m.Tiers, Benchmarking) }

// Seeded marks a scenario that calls Seed. Soak repeats it with new seeds.
func Seeded(m *Mark) { m.Seeded = true }

// Alone marks a test that needs the whole machine. The runner starts no other beside it.
func Alone(m *Mark) { m.Alone = true }

// Needs marks a scenario with a peer that Debian lacks. The runner first fetches it with its script in integration/peers.
func Needs(peer string) Option { return func(m *Mark) { m.Peer = peer } }

// System marks a test of 'make test-system'. It runs as root, in a Debian with all peers.
func System(t testing.TB, options ...Option) {
	t.Helper()
	Mark{Tiers: []Name{SystemTesting}}.apply(t, options...)
}

// Soak marks a scenario of 'make soak', which runs where System does.
func Soak(t testing.TB, usual time.Duration, options ...Option) {
	t.Helper()
	Mark{Tiers: []Name{Soaking}, Duration: usual}.apply(t, options...)
}

// Bench marks a measurement of 'make bench', which runs where System does.
func Bench(t testing.TB) {
	t.Helper()
	Mark{Tiers: []Name{Benchmarking}}.apply(t)
}

// Packages marks a test of 'make test-packages'. It needs the files of a release, and a Debian mirror.
func Packages(t testing.TB) {
	t.Helper()
	Mark{Tiers: []Name{Packaging}}.apply(t)
}

func (m Mark) apply(t testing.TB, options ...Option) {
	t.Helper()
	for _, add := range options {
		add(&m)
	}
	now := Current()
	if known := []Name{Testing, SystemTesting, Soaking, Benchmarking, Packaging, Listing}; !slices.Contains(known, now) {
		t.Fatalf("%s: found %q, expected one of %q", Variable, now, known)
	}
	if slices.Contains(m.Tiers, now) {
		return
	}
	text, _ := json.Marshal(m) // a Mark has only plain values
	t.Attr(Attribute, string(text))
	var commands []string
	for _, name := range m.Tiers {
		commands = append(commands, "make "+string(name))
	}
	t.Skip("runs in " + strings.Join(commands, " and "))
}

// Current returns the tier that is running. It is Testing for a plain 'go test'.
func Current() Name { return cmp.Or(Name(os.Getenv(Variable)), Testing) }

// Long reports whether scenarios take their long form: in soak and in benchmarks.
func Long() bool { return Current() == Soaking || Measuring() }

// Measuring reports whether the machine does nothing else, so that limits on speed apply.
func Measuring() bool { return Current() == Benchmarking }

// Size returns the size of the short form, of the form in soak, or of the series in a benchmark.
// Without a third size, a benchmark has that of soak.
func Size[T any](short, soak T, bench ...T) T {
	switch {
	case Measuring() && len(bench) > 0:
		return bench[0]
	case Long():
		return soak
	}
	return short
}

// Seed returns the seed of a scenario's random choices: 1, unless soak or PHAROS_SEED gives another.
func Seed(t testing.TB) int {
	t.Helper()
	text := cmp.Or(os.Getenv(SeedVariable), "1")
	seed, err := strconv.Atoi(text)
	if err != nil || seed < 0 {
		t.Fatalf("%s: found %q, expected a number from 0 up", SeedVariable, text)
	}
	return seed
}
