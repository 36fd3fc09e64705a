package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// coveredProgram is the pharos of soak. It counts the statements that it executes.
const coveredProgram = "bin/cover/pharos"

// cache returns the folder that the scripts in integration/peers use. All roots share it.
func cache() string { return cmp.Or(os.Getenv("PHAROS_CACHE"), "/var/cache/pharos") }

// counters returns the folder for the counters of this runner's programs.
func counters() string { return filepath.Join(cache(), fmt.Sprint("counters-", os.Getpid())) }

// buildCovered builds coveredProgram, and creates the folder for its counters.
func (r *runner) buildCovered(ctx context.Context) error {
	// Nodes run as many users.
	if err := errors.Join(os.MkdirAll(counters(), 0o777), os.Chmod(counters(), 0o777)); err != nil {
		return err
	}
	flags := "-ldflags=-w -X " + module + "integration/coverage.folder=" + counters()
	return command(ctx, "go", "build", "-cover", "-covermode=atomic", "-tags=cover", flags, "-o", coveredProgram, "./cmd/pharos").Run()
}

// reportCoverage lists the functions that no program of this or an earlier run has reached, and removes the counters.
// All scenarios take hours, so a series has many runs.
func (r *runner) reportCoverage(ctx context.Context) error {
	out, err := exec.CommandContext(context.WithoutCancel(ctx), "go", "tool", "covdata", "func", "-i="+counters()).Output()
	if err != nil {
		return fmt.Errorf("read the coverage in %s: %w", counters(), err)
	}
	reachedFile, unreachedFile := filepath.Join(r.logs, "reached.txt"), filepath.Join(r.logs, "unreached.txt")
	earlier, err := os.ReadFile(reachedFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	reached, unreached := splitFunctions(string(out), slices.Collect(strings.Lines(string(earlier))))
	if len(reached) == 0 { // no scenario of this run has started the program
		return os.RemoveAll(counters())
	}
	r.printf("The scenarios have reached %d of the program's %d functions. The others are in %s.\n", len(reached), len(reached)+len(unreached), unreachedFile)
	write := func(path string, lines []string) error {
		return os.WriteFile(path, []byte(strings.Join(lines, "")), 0o644)
	}
	return errors.Join(write(reachedFile, reached), write(unreachedFile, unreached), os.RemoveAll(counters()))
}

// splitFunctions divides the functions in the output of 'go tool covdata func'. Those in earlier count as reached.
// All lists have lines such as "plan/run.go *run.fence\n", without line numbers, which change between runs.
func splitFunctions(report string, earlier []string) (reached, unreached []string) {
	for line := range strings.Lines(report) {
		f := strings.Fields(line)
		if len(f) != 3 || !strings.HasPrefix(f[0], module) {
			continue
		}
		file, _, _ := strings.Cut(strings.TrimPrefix(f[0], module), ":")
		if function := file + " " + f[1] + "\n"; f[2] != "0.0%" || slices.Contains(earlier, function) {
			reached = append(reached, function)
		} else {
			unreached = append(unreached, function)
		}
	}
	return reached, unreached
}
