package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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

// reportCoverage lists the functions that no program of this run has reached, and removes the counters.
func (r *runner) reportCoverage(ctx context.Context) error {
	out, err := exec.CommandContext(context.WithoutCancel(ctx), "go", "tool", "covdata", "func", "-i="+counters()).Output()
	if err != nil {
		return fmt.Errorf("read the coverage in %s: %w", counters(), err)
	}
	var unreached []string
	all := 0
	for line := range strings.Lines(string(out)) {
		if f := strings.Fields(line); len(f) == 3 && strings.HasPrefix(f[0], module) {
			if all++; f[2] == "0.0%" {
				unreached = append(unreached, strings.TrimPrefix(f[0], module)+" "+f[1]+"\n")
			}
		}
	}
	path := filepath.Join(r.logs, "unreached.txt")
	if all > 0 {
		r.printf("The scenarios reached %d of the program's %d functions. The others are in %s.\n", all-len(unreached), all, path)
	}
	return errors.Join(os.WriteFile(path, []byte(strings.Join(unreached, "")), 0o644), os.RemoveAll(counters()))
}
