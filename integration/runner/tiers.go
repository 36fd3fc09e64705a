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

	"github.com/scloudstack/pharos/integration/tier"
)

// simulation plays far more schedules with the build tag simulation, which has quick stand-ins for signatures.
const simulation = "integration/simulation"

// goTest returns a job that runs packages on this host. Many tests wait, so more run at a time than there are cores.
func goTest(log string, args ...string) job {
	return job{log: log, tier: tier.Testing, command: append(strings.Fields("go test -json -count=1 -ldflags=-w -vet=off -timeout=20m -p=3 -parallel=6"), args...)}
}

// test runs the tests without a mark, and the short forms of simulations.
func (r *runner) test(ctx context.Context) error {
	schedules := goTest("schedules", "-tags=simulation", "-run=Schedules", "./"+simulation)
	schedules.name = simulation + " without signatures"
	return errors.Join(r.pass(ctx, goTest("all", "./...")), r.pass(ctx, schedules), r.checkListed(r.finished))
}

// The race detector runs only where tests share memory between goroutines. The nodes of cmd/pharos
// are those of internal/node.
var (
	noRace    = []string{"integration", "cmd/pharos", "policy", "internal/config", "internal/engine", "internal/report", "internal/summary"}
	shortRace = []string{"cluster", "plan", "recovery"} // their long tests would take minutes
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
	whole, short := goTest("whole", "-race"), goTest("short", "-race", "-short")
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
	whole.env, short.env = []string{"CGO_ENABLED=1"}, []string{"CGO_ENABLED=1"}
	return errors.Join(r.pass(ctx, whole), r.pass(ctx, short))
}

// lane is a queue of packages in test-system.
type lane struct {
	packages []string // the slowest first
	jobs     int      // packages at a time
	parallel int      // tests of a package at a time
}

// stages returns the order of test-system for some packages. The lanes of a stage run side by side.
func stages(packages []string) [][]lane {
	// Beside other tests, database servers wait so long for a processor that locks expire, emulated
	// guests crawl, and the judge of the shop sees real outages.
	alone := lane{[]string{"integration/databases", "integration/machines"}, 1, 3}
	nights := lane{[]string{"integration/shop"}, 1, 1} // two that start together on two cores cause real failovers
	busy := lane{[]string{"integration/recovery", "integration/dashboard"}, 1, 4}
	waiting := lane{[]string{"integration/faults", "integration", "integration/replication", "integration/bgp", "integration/lab/lab"}, 2, 6}
	stories := lane{[]string{"integration/stories"}, 1, 6} // their ramps and holds run in real time
	parts := lane{nil, 3, 6}
	for _, pkg := range packages {
		switch {
		case !strings.HasPrefix(pkg, "integration"):
			parts.packages = append(parts.packages, pkg)
		case !slices.Contains(slices.Concat(alone.packages, nights.packages, stories.packages, busy.packages, waiting.packages), pkg):
			waiting.packages = append(waiting.packages, pkg)
		}
	}
	return [][]lane{{nights}, {parts}, {alone}, {busy, waiting}, {stories}}
}

// testSystem runs the tests that need root or real peers.
func (r *runner) testSystem(ctx context.Context) error {
	tests, err := r.list(ctx, tier.SystemTesting)
	if err != nil || len(tests) == 0 {
		return errors.Join(err, r.nothingSelected())
	}
	var errs []error
	together := map[string][]string{}
	for _, m := range tests {
		if m.Alone {
			errs = append(errs, r.passInRoot(ctx, tier.SystemTesting, m.name(), m.pkg, "-test.timeout=15m", "-test.run="+exactly(m.test)))
		} else {
			together[m.pkg] = append(together[m.pkg], m.test)
		}
	}
	var mu sync.Mutex // guards errs
	for _, stage := range stages(slices.Sorted(maps.Keys(together))) {
		var workers sync.WaitGroup
		for _, l := range stage {
			queue := make(chan string, len(l.packages))
			for _, pkg := range l.packages {
				if together[pkg] != nil {
					queue <- pkg
				}
			}
			close(queue)
			for range l.jobs {
				workers.Go(func() {
					for pkg := range queue {
						err := r.passInRoot(ctx, tier.SystemTesting, pkg, pkg, "-test.timeout=30m", fmt.Sprint("-test.parallel=", l.parallel), "-test.run="+anyOf(together[pkg]))
						mu.Lock()
						errs = append(errs, err)
						mu.Unlock()
					}
				})
			}
		}
		workers.Wait()
	}
	return errors.Join(errs...)
}

// passInRoot runs tests of a package in the Debian root.
func (r *runner) passInRoot(ctx context.Context, in tier.Name, name, pkg string, flags ...string) error {
	program, err := r.compile(ctx, build{pkg: pkg})
	if err != nil {
		return err
	}
	root := []string{r.peer("debian")}
	if in == tier.Packaging {
		root = append(root, "--online")
	}
	return r.pass(ctx, job{name: name, log: name, tier: in, command: testCommand(root, pkg, program, append(flags, r.keepArtifacts()...)...)})
}

func (r *runner) nothingSelected() error {
	return fmt.Errorf("found no test for the pattern %q, expected one that matches \"package Test/subtest\"", r.only)
}

// testPackages installs the files of a release in fresh systems.
func (r *runner) testPackages(ctx context.Context) error {
	return r.passInRoot(ctx, tier.Packaging, "integration/packages", "integration/packages", "-test.timeout=30m")
}
