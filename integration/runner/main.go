// Command runner runs the tiers of the tests. The Makefile calls it, and CONTRIBUTING.md describes them.
//
// Tests name their own tier (package tier). The runner lists these marks, and starts each job of
// smoke, test-system, soak and bench in a fresh Debian root (integration/peers/debian). It keeps the output
// of each job in .cache/logs, in the format of 'go test -json'. Run it at the top of the repository.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

const usage = "usage: runner [flags] test|smoke|race|test-system|test-packages|soak|soak-status|bench"

// runner has the options of one command, and counts its tests.
type runner struct {
	only  *regexp.Regexp // selects tests by "package Test/subtest"
	limit time.Duration  // of soak; 0 for none
	since string         // the commit from which the results of soak count; "" for those of 14 days
	seed  int            // of all seeded tests; 0 for 1, and for new seeds in soak
	cores float64        // that the scenarios of soak may keep busy

	top  string // the absolute path of the repository
	logs string // the folder for the output of jobs

	history history        // as it was at the start
	commit  string         // of the results that this command adds
	load    func() float64 // of the machine

	mu       sync.Mutex // guards the standard output and the next field
	finished []*result

	building sync.Mutex // guards the next field, and lets one compiler run at a time
	built    map[build]string
}

func main() {
	r := &runner{only: regexp.MustCompile(""), load: machineLoad, built: map[build]string{}}
	flag.Func("only", "run only the tests whose \"package Test/subtest\" matches this pattern", func(text string) (err error) {
		r.only, err = regexp.Compile(text)
		return err
	})
	minutes := flag.Uint("minutes", 0, "soak: run for so long, instead of until each pending scenario has run once")
	flag.StringVar(&r.since, "since", "", "soak, soak-status: count only the results of this commit and later ones")
	flag.Float64Var(&r.cores, "cores", float64(runtime.NumCPU()), "soak: the number of cores to keep busy")
	flag.IntVar(&r.seed, "seed", 0, "the seed of all seeded tests")
	flag.Parse()
	r.limit = time.Duration(*minutes) * time.Minute
	command := map[string]func(context.Context) error{
		"test": r.test, "smoke": r.smoke, "race": r.race, "test-system": r.testSystem, "test-packages": r.testPackages,
		"soak": r.soak, "soak-status": r.soakStatus, "bench": r.bench,
	}[flag.Arg(0)]
	if command == nil || flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, usage)
		os.Exit(2)
	}
	if err := r.execute(flag.Arg(0), command); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", flag.Arg(0), err)
		os.Exit(1)
	}
}

// execute runs a command while the stalls of the machine are recorded, and prints its summary.
func (r *runner) execute(name string, command func(context.Context) error) (err error) {
	r.top, err = os.Getwd()
	if err != nil {
		return err
	}
	r.history, err = readHistory(filepath.Join(r.top, historyFile))
	if err != nil {
		return err
	}
	r.commit = currentCommit(context.Background(), r.top)
	r.logs = filepath.Join(r.top, ".cache", "logs", name)
	stalls := filepath.Join(r.logs, "stalls")
	if err := errors.Join(os.MkdirAll(r.logs, 0o755), os.RemoveAll(stalls), os.Setenv(testkit.StallsVariable, stalls)); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	recorded := make(chan error)
	go func() { recorded <- testkit.RecordStalls(ctx, stalls) }()
	err = errors.Join(command(ctx), ctx.Err())
	stop()
	r.summarize()
	return errors.Join(err, <-recorded)
}

// printf prints a text without mixing it with that of other jobs.
func (r *runner) printf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Printf(format, args...)
}
