package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// batch has marked tests of one package, which run in one program.
type batch struct {
	tier     tier.Name
	tests    []marked
	parallel int  // tests at a time; 0 for one on each core
	recorded bool // each result is added to the history
}

// passInRoot runs a batch in the Debian root.
func (r *runner) passInRoot(ctx context.Context, b batch) error {
	program, err := r.compile(ctx, build{pkg: b.tests[0].pkg})
	if err != nil {
		return err
	}
	root := []string{r.peer("debian")}
	if b.tier == tier.Packaging {
		root = append(root, "--online")
	}
	return r.passBatch(ctx, b, func(flags []string) []string { return testCommand(root, b.tests[0].pkg, program, flags...) }, r.limits(b))
}

// limits returns the time limits of the tests of a batch, or nil if they have none.
func (r *runner) limits(b batch) func(test string) time.Duration {
	declared := time.Minute // most system tests declare no duration
	switch b.tier {
	case tier.Benchmarking: // a series can take hours
		return nil
	case tier.Packaging: // they build for all platforms, and install a Debian
		declared = 10 * time.Minute
	}
	return func(test string) time.Duration {
		for _, m := range b.tests {
			if strings.HasPrefix(test+"/", m.test+"/") {
				return r.history.limit(b.nameInHistory(m), max(declared, m.Duration))
			}
		}
		return timeLimit(declared)
	}
}

// passBatch runs a batch with a command that takes the flags of a test program. A test that hangs
// or crashes ends that program, so the tests without a result then run in a new one.
func (r *runner) passBatch(ctx context.Context, b batch, command func(flags []string) []string, limit func(string) time.Duration) error {
	name := b.tests[0].pkg
	if len(b.tests) == 1 {
		name = b.tests[0].name()
	}
	var errs []error
	for log := name; len(b.tests) > 0 && ctx.Err() == nil; log += " continued" {
		j := job{name: name, log: log, tier: b.tier, command: command(append(b.flags(), r.keepArtifacts()...)), limit: limit}
		if b.recorded {
			j.entries = b.entries
		}
		results, err := r.pass(ctx, j)
		errs = append(errs, err)
		rest := slices.DeleteFunc(slices.Clone(b.tests), func(m marked) bool { return m.results(results) != nil })
		if len(rest) > 0 && (err == nil || len(rest) == len(b.tests)) { // another attempt would end in the same way
			return errors.Join(append(errs, fmt.Errorf("%s did not run", rest[0].name()))...)
		}
		b.tests = rest
	}
	return errors.Join(errs...)
}

// flags returns the flags of the program that select the tests.
func (b batch) flags() []string {
	var tests []string
	for _, m := range b.tests {
		tests = append(tests, m.test)
	}
	flags := []string{"-test.run=" + anyOf(tests)}
	if b.parallel > 0 {
		flags = append(flags, fmt.Sprint("-test.parallel=", b.parallel))
	}
	return flags
}

// nameInHistory returns the name under which a test of the batch is recorded.
func (b batch) nameInHistory(m marked) string {
	name := nameIn(string(b.tier), m.name())
	if release := os.Getenv("DEBIAN"); release != "" { // its peers have other versions
		name += " DEBIAN=" + release
	}
	return name
}

// entries returns a line of the history for each test that has a result.
func (b batch) entries(results []*result) (entries []entry) {
	for _, m := range b.tests {
		if own := m.results(results); own != nil {
			entries = append(entries, newEntry(b.nameInHistory(m), own))
		}
	}
	return entries
}

// results returns the results of a test and its subtests, or nil if it did not start or was stopped.
func (m marked) results(ofPackage []*result) []*result {
	own := slices.DeleteFunc(slices.Clone(ofPackage), func(r *result) bool { return !r.within(m.test) })
	if len(own) == 0 || judge(own) == stopped {
		return nil
	}
	return own
}
