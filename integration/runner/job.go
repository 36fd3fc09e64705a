package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const module = "github.com/scloudstack/pharos/"

// job is one process that runs tests.
type job struct {
	name         string // "" if it runs many packages: each is then shown by its own name
	log          string // the name of its file in the folder of logs
	command      []string
	manyPackages bool // its programs run side by side, each in the folder of its package
	env          []string
	tier         tier.Name
	seed         int  // 0 for the usual seed, 1
	short        bool // it has the flag -short, so tests may skip themselves

	limit func(test string) time.Duration // nil if the runner sets no time limits
	// entries returns the lines that the results of a package add to the history; nil if they add none.
	entries func(ofPackage []*result) []entry
}

// run runs a job, prints its results, and returns them with their verdict.
func (r *runner) run(ctx context.Context, j job) (verdict, []*result) {
	var unrecorded error
	results, err := r.start(ctx, j, func(ofPackage []*result) {
		if !j.short {
			rejectSkips(ofPackage)
		}
		withoutTests := len(ofPackage) == 1 && ofPackage[0].verdict == skipped
		if ctx.Err() != nil || withoutTests {
			return
		}
		r.printf("%s", describe(cmp.Or(j.name, ofPackage[0].pkg), ofPackage))
		if j.entries != nil {
			unrecorded = errors.Join(unrecorded, r.record(j.entries(ofPackage)...))
		}
	})
	v := judge(results)
	if ctx.Err() != nil {
		return failed, nil
	}
	if v != failed && err != nil || v == failed && !slices.ContainsFunc(results, func(r *result) bool { return r.verdict == failed }) {
		v = failed
		r.printf("FAIL\t%s: expected tests that ran, and the exit code 0: %v\n", j.log, err)
	}
	if unrecorded != nil {
		v = failed
		r.printf("FAIL\t%s: record the results: %v\n", j.log, unrecorded)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.finished = append(r.finished, results...)
	return v, results
}

// pass runs a job of a tier that must pass. It repeats an inconclusive job once, and never a failed one.
func (r *runner) pass(ctx context.Context, j job) ([]*result, error) {
	v, results := r.run(ctx, j)
	if v == inconclusive {
		r.printf("%s runs once more.\n", j.log)
		r.mu.Lock()
		r.finished = slices.DeleteFunc(r.finished, func(t *result) bool { return slices.Contains(results, t) })
		r.mu.Unlock()
		j.log += " again"
		v, results = r.run(ctx, j)
	}
	if !v.succeeded() {
		return results, fmt.Errorf("%s: %s", j.log, v)
	}
	return results, nil
}

// record adds lines to the history, with the present time and commit.
func (r *runner) record(entries ...entry) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range entries {
		e.date = time.Now()
		e.commit = r.commit
		e.seed = cmp.Or(e.seed, r.seed, 1)
		if err := appendEntry(filepath.Join(r.top, historyFile), e); err != nil {
			return err
		}
	}
	return nil
}

var notInFileName = regexp.MustCompile(`[^\w.-]+`)

// logFile returns the path of the file with a job's output.
func (r *runner) logFile(j job) string {
	return filepath.Join(r.logs, notInFileName.ReplaceAllString(j.log, "_")+".json")
}

// start runs the command of a job to its end, and returns its results and its error.
func (r *runner) start(ctx context.Context, j job, ended func([]*result)) ([]*result, error) {
	log, err := os.Create(r.logFile(j))
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()
	seed := strconv.Itoa(cmp.Or(j.seed, r.seed, 1))
	cmd := command(ctx, j.command...)
	cmd.Env = slices.Concat(os.Environ(), j.env, []string{tier.Variable + "=" + string(j.tier), tier.SeedVariable + "=" + seed, "RAPID_SEED=" + seed})
	cmd.Stdout = nil
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	// The last resort, if it is not the program with the tests that hangs, or if that ignores the signal.
	kill := time.AfterFunc(supervise.Forever, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	defer kill.Stop()
	c := collector{ended: ended, limit: j.limit, quit: func(pkg string) {
		folder := ""
		if j.manyPackages {
			folder = filepath.Join(r.top, pkg)
		} else { // go test has its own limit for each package
			kill.Reset(2 * time.Minute)
		}
		quitTests(cmd.Process.Pid, folder)
	}}
	results := c.read(io.TeeReader(events, log))
	return results, cmd.Wait()
}

// command returns a command that prints to the runner's output. The end of the context stops all its processes.
func command(ctx context.Context, line ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = os.Stdout, os.Stderr, 10*time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // the shop changes the priority of its session
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// peer returns the path of a script in integration/peers.
func (r *runner) peer(name string) string { return filepath.Join(r.top, "integration", "peers", name) }

// build describes a program with the tests of a package.
type build struct {
	pkg        string
	race, fuzz bool
}

// compile returns the path of a program with tests. Linking takes seconds, so all jobs of a package share it.
func (r *runner) compile(ctx context.Context, b build) (string, error) {
	r.building.Lock()
	defer r.building.Unlock()
	if path := r.built[b]; path != "" {
		return path, nil
	}
	name, line := strings.ReplaceAll(b.pkg, "/", "-"), []string{"go", "test", "-c", "-ldflags=-w", "-vet=off"}
	switch {
	case b.race: // it needs the C library of the root
		name, line = name+"-race", slices.Concat([]string{r.peer("debian"), "env", "CGO_ENABLED=1"}, line, []string{"-race"})
	case b.fuzz:
		name, line = name+"-fuzz", append(line, "-fuzz=.")
	case b.pkg == simulation:
		line = append(line, "-tags=simulation")
	}
	path := filepath.Join(r.top, ".cache", "tests", name+".test")
	if err := command(ctx, append(line, "-o", path, "./"+b.pkg)...).Run(); err != nil {
		return "", fmt.Errorf("compile the tests of %s: %w", b.pkg, err)
	}
	r.built[b] = path
	return path, nil
}

// testCommand returns the command that runs a program with tests in the folder of its package, and
// prints events. The wrapper, such as the script debian, may be empty.
func testCommand(wrapper []string, pkg, program string, flags ...string) []string {
	return slices.Concat([]string{"go", "tool", "test2json", "-t", "-p", module + pkg}, wrapper,
		[]string{"env", "-C", pkg, program, "-test.v=test2json"}, flags)
}

// exactly returns the pattern for -test.run that selects one test or subtest.
func exactly(test string) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
}

// anyOf returns the pattern for -test.run that selects several tests or subtests.
func anyOf(tests []string) string {
	var patterns []string
	for _, test := range tests {
		patterns = append(patterns, exactly(test))
	}
	return strings.Join(patterns, "|")
}

// keepArtifacts returns the flags with which tests leave their timelines and logs beside their output.
func (r *runner) keepArtifacts() []string {
	return []string{"-test.artifacts", "-test.outputdir=" + r.logs}
}
