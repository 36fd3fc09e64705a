package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// timeLimit returns the time after which a test counts as hung. usual is 0 if it is unknown.
func timeLimit(usual time.Duration) time.Duration { return 2*usual + 5*time.Minute }

// overdue returns the result of a package that has exceeded its time limit, or nil. The clock of a
// test stands still while it waits for its turn or for its subtests. That of the package, which
// has no name, runs only while no other does: a hung TestMain or parent has no clock of its own.
func overdue(results []*result, limit func(test string) time.Duration, now time.Time) *result {
	var ofPackage *result
	var running []*result
	for _, r := range results {
		switch {
		case r.test == "":
			ofPackage = r
		case r.verdict != "" || r.paused:
		case !slices.ContainsFunc(results, func(o *result) bool { return o.verdict == "" && o != r && o.within(r.test) }):
			running = append(running, r)
		}
	}
	if len(running) == 0 && ofPackage != nil {
		running = append(running, ofPackage)
	}
	for _, r := range running {
		if now.Sub(r.since) > limit(r.test) {
			return r
		}
	}
	return nil
}

// quitTests makes the programs with tests in a session print their goroutines and end. If a folder
// is given, it spares those that run elsewhere.
func quitTests(session int, folder string) {
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		pid, _ := strconv.Atoi(filepath.Base(process))
		its, _ := unix.Getsid(pid)
		program, _ := os.Readlink(process + "/exe")
		program = strings.TrimSuffix(program, " (deleted)") // another command has linked it again
		cwd, _ := os.Readlink(process + "/cwd")
		if its == session && strings.HasSuffix(program, ".test") && (folder == "" || cwd == folder) {
			_ = syscall.Kill(pid, syscall.SIGQUIT) // it may have ended meanwhile
		}
	}
}

// highestLoad is the load above which tests fail by chance on two cores.
const highestLoad = 10

// machineLoad returns the load average of the last minute, or 0 if it can't be read.
func machineLoad() (load float64) {
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load)
	return load
}

// awaitLowLoad returns when the load is at most highestLoad, or with the error of the context.
func (r *runner) awaitLowLoad(ctx context.Context, next string) error {
	var told time.Time
	for ; ctx.Err() == nil; supervise.Sleep(ctx, 5*time.Second) {
		load := r.load()
		if load <= highestLoad {
			return nil
		}
		if time.Since(told) >= time.Minute {
			r.printf("The load is %.1f: %s starts when it is at most %d.\n", load, next, highestLoad)
			told = time.Now()
		}
	}
	return ctx.Err()
}
