package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// simulation plays far more schedules with the build tag simulation, which has quick stand-ins for signatures.
const simulation = "integration/simulation"

// goTest returns a job that runs packages on this host. Many tests wait, so more run at a time than there are cores.
// usual is the duration of its slowest tests.
func goTest(log string, usual time.Duration, args ...string) job {
	return job{
		log: log, tier: tier.Testing, manyPackages: true,
		command: append(strings.Fields("go test -json -count=1 -ldflags=-w -vet=off -timeout=20m -p=3 -parallel=6"), args...),
		limit:   func(string) time.Duration { return timeLimit(usual) },
	}
}

// passAll runs jobs one after the other, also after a failure.
func (r *runner) passAll(ctx context.Context, jobs ...job) error {
	var errs []error
	for _, j := range jobs {
		_, err := r.pass(ctx, j)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// test runs the tests without a mark, and the short forms of simulations.
func (r *runner) test(ctx context.Context) error {
	schedules := goTest("schedules", 0, "-tags=simulation", "-run=Schedules", "./"+simulation)
	schedules.name = simulation + " without signatures"
	err := r.passAll(ctx, goTest("all", 0, "./..."), schedules)
	return errors.Join(err, r.checkListed(r.finished))
}

// The race detector runs only where tests share memory between goroutines. The nodes of cmd/pharos
// are those of internal/node.
var (
	noRace    = []string{"integration", "cmd/pharos", "policy", "internal/config", "internal/engine", "internal/report", "internal/summary"}
	shortRace = []string{"cluster", "plan", "backup"} // their long tests would take minutes
)

// hasRaces reports whether the race detector runs on a package.
func hasRaces(pkg string) bool {
	return !slices.ContainsFunc(noRace, func(no string) bool { return strings.HasPrefix(pkg+"/", no+"/") })
}

// race runs the tests of test with the race detector.
func (r *runner) race(ctx context.Context) error {
	out, err := exec.CommandContext(ctx, "go", "list", "./...").Output()
	if err != nil {
		return fmt.Errorf("list the packages: %w", err)
	}
	whole := raceJob("whole")
	short := raceJob("short", "-short")
	short.short = true
	for _, path := range strings.Fields(string(out)) {
		pkg := strings.TrimPrefix(path, module)
		switch {
		case !hasRaces(pkg):
		case slices.Contains(shortRace, pkg):
			short.command = append(short.command, path)
		default:
			whole.command = append(whole.command, path)
		}
	}
	return r.passAll(ctx, whole, short)
}

// raceJob returns a job with the race detector that still lacks its packages. It records a line for each.
func raceJob(log string, flags ...string) job {
	j := goTest(log, 2*time.Minute, append(flags, "-race")...)
	j.env = []string{"CGO_ENABLED=1"}
	j.entries = func(results []*result) []entry {
		ran := slices.ContainsFunc(results, func(r *result) bool { return r.test != "" && r.verdict != skipped })
		if !ran && results[0].verdict != failed { // all its tests belong to other tiers
			return nil
		}
		return []entry{newEntry(nameIn("race", results[0].pkg), results)}
	}
	return j
}

// stage is a queue of packages in test-system.
type stage struct {
	packages []string // the slowest first
	jobs     int      // packages at a time
	parallel int      // tests of a package at a time
}

// stages returns the order of test-system for some packages. Two stages at a time overload two cores.
func stages(packages []string) []stage {
	// Beside other tests, database servers wait so long for a processor that locks expire, emulated
	// guests crawl, and the judge of the shop sees real outages.
	alone := stage{[]string{"integration/databases", "integration/machines"}, 1, 3}
	nights := stage{[]string{"integration/shop"}, 1, 1} // two that start together on two cores cause real failovers
	busy := stage{[]string{"integration/backup", "integration/dashboard"}, 1, 4}
	waiting := stage{[]string{"integration/faults", "integration", "integration/replication", "integration/bgp", "integration/lab/lab"}, 2, 6}
	// The ramps and holds of the stories run in real time. With six at a time on two slow cores, asking
	// all nodes took longer than a step of a ramp, so they never seemed to agree.
	stories := stage{[]string{"integration/stories"}, 1, 3}
	parts := stage{nil, 3, 6}
	for _, pkg := range packages {
		switch {
		case !strings.HasPrefix(pkg, "integration"):
			parts.packages = append(parts.packages, pkg)
		case !slices.Contains(slices.Concat(alone.packages, nights.packages, stories.packages, busy.packages, waiting.packages), pkg):
			waiting.packages = append(waiting.packages, pkg)
		}
	}
	return []stage{nights, parts, alone, busy, waiting, stories}
}

// testSystem runs the tests that need root or real peers.
func (r *runner) testSystem(ctx context.Context) error {
	tests, err := r.list(ctx, tier.SystemTesting)
	if err != nil || len(tests) == 0 {
		return errors.Join(err, r.nothingSelected())
	}
	var errs []error
	together := map[string][]marked{}
	for _, m := range tests {
		if m.Alone {
			errs = append(errs, r.passInRoot(ctx, batch{tier: tier.SystemTesting, tests: []marked{m}, recorded: true}))
		} else {
			together[m.pkg] = append(together[m.pkg], m)
		}
	}
	var mu sync.Mutex // guards errs
	for _, s := range stages(slices.Sorted(maps.Keys(together))) {
		var workers sync.WaitGroup
		queue := make(chan string, len(s.packages))
		for _, pkg := range s.packages {
			if together[pkg] != nil {
				queue <- pkg
			}
		}
		close(queue)
		for range s.jobs {
			workers.Go(func() {
				for pkg := range queue {
					err := r.passInRoot(ctx, batch{tier: tier.SystemTesting, tests: together[pkg], parallel: s.parallel, recorded: true})
					mu.Lock()
					errs = append(errs, err)
					mu.Unlock()
				}
			})
		}
		workers.Wait()
	}
	return errors.Join(errs...)
}

func (r *runner) nothingSelected() error {
	return fmt.Errorf("found no test for the pattern %q, expected one that matches \"package Test/subtest\"", r.only)
}

// testPackages installs the files of a release in fresh systems.
func (r *runner) testPackages(ctx context.Context) error {
	sources, err := readSources(r.top)
	if err != nil {
		return err
	}
	tests, err := r.listPackages(ctx, sources, []string{"integration/packages"})
	if err != nil {
		return err
	}
	tests = r.selected(inTier(tests, tier.Packaging))
	if len(tests) == 0 {
		return r.nothingSelected()
	}
	return r.passInRoot(ctx, batch{tier: tier.Packaging, tests: tests, recorded: true})
}
