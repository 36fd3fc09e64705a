package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// verdict is the end of a test, a job or a scenario.
type verdict string

const (
	passed       verdict = "pass"
	failed       verdict = "fail"
	skipped      verdict = "skip"
	inconclusive verdict = "inconclusive"  // a time limit was missed during a stall of the machine
	knownFailure verdict = "known failure" // a night has the faults that failing-nights.txt lists, and no other
	stopped      verdict = "stopped"       // its program was ended, because another test hung or crashed
)

// succeeded reports whether a verdict leaves the exit code at 0.
func (v verdict) succeeded() bool { return v == passed || v == knownFailure }

// result is that of a test, or of a whole package if the test has no name.
type result struct {
	pkg, test  string
	verdict    verdict // empty until the test ends
	took       time.Duration
	load       float64 // of the machine at its end
	output     strings.Builder
	attributes map[string]string

	paused bool      // it waits for its turn among parallel tests
	since  time.Time // of the last start, pause or end of the test or of a subtest
	hung   bool      // it has exceeded its time limit
}

// within reports whether the result is that of a test or of one of its subtests. All are within "".
func (r *result) within(test string) bool {
	return test == "" || strings.HasPrefix(r.test+"/", test+"/")
}

// event is a line of 'go test -json'. See 'go doc cmd/test2json'.
type event struct {
	Action, Package, ImportPath, Test, Output, Key, Value string
	Elapsed                                               float64
}

// collector turns a stream of events into results.
type collector struct {
	ended func([]*result)                 // gets the results of each package
	limit func(test string) time.Duration // nil if the tests have no time limits
	quit  func(pkg string)                // ends the program of a package with a hung test

	all   []*result
	index map[[2]string]*result // by package and test
	open  map[string][]*result  // of the packages that have not ended
}

// read returns the results in a stream of events.
func (c *collector) read(events io.Reader) []*result {
	c.index, c.open = map[[2]string]*result{}, map[string][]*result{}
	lines := make(chan []byte)
	go func() {
		defer close(lines)
		for buffered := bufio.NewReader(events); ; {
			line, err := buffered.ReadBytes('\n')
			if err != nil {
				return
			}
			lines <- line
		}
	}()
	for ticks := time.Tick(time.Second); ; {
		select {
		case now := <-ticks:
			c.quitHung(now)
		case line, more := <-lines:
			if more {
				c.add(line)
				continue
			}
			for pkg := range c.open {
				c.end(pkg)
			}
			return c.all
		}
	}
}

// add applies a line of the stream.
func (c *collector) add(line []byte) {
	var e event
	if json.Unmarshal(line, &e) != nil || e.ImportPath != "" {
		fmt.Print(cmp.Or(e.Output, string(line))) // of the go command or the compiler
		return
	}
	pkg := strings.TrimPrefix(e.Package, module)
	r := c.index[[2]string{pkg, e.Test}]
	if r == nil {
		r = &result{pkg: pkg, test: e.Test, attributes: map[string]string{}, since: time.Now()}
		c.index[[2]string{pkg, e.Test}] = r
		c.open[pkg] = append(c.open[pkg], r)
		c.all = append(c.all, r)
	}
	r.apply(e)
	if e.Action != "output" && e.Action != "attr" { // a hung test may still print
		for _, parent := range c.open[pkg] {
			if r.within(parent.test) {
				parent.since = time.Now()
			}
		}
	}
	if r.test == "" && r.verdict != "" {
		c.end(pkg)
	}
}

// quitHung ends the program of each package in which a test has exceeded its time limit.
func (c *collector) quitHung(now time.Time) {
	if c.limit == nil {
		return
	}
	for pkg, results := range c.open {
		late := overdue(results, c.limit, now)
		if late == nil || slices.ContainsFunc(results, func(r *result) bool { return r.hung }) {
			continue
		}
		late.hung = true
		late.took = now.Sub(late.since)
		fmt.Fprintf(&late.output, "--- HUNG: %s %s has not ended within its time limit of %s\n", pkg, late.test, c.limit(late.test))
		c.quit(pkg)
	}
}

// end gives a verdict to the tests of a package that have none. Any running test may have crashed
// the program, so those have failed, unless it was ended because of a hung test.
func (c *collector) end(pkg string) {
	results := c.open[pkg]
	hung := slices.IndexFunc(results, func(r *result) bool { return r.hung })
	for _, r := range results {
		switch {
		case r.verdict != "" && !r.hung:
		case r.paused, hung >= 0 && results[hung].test != "" && !results[hung].within(r.test):
			r.verdict = stopped
		default:
			r.verdict = failed
			r.load = machineLoad()
		}
	}
	c.ended(results)
	delete(c.open, pkg)
}

func (r *result) apply(e event) {
	switch e.Action {
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			r.output.WriteString(e.Output)
		}
	case "attr":
		r.attributes[e.Key] = e.Value
	case "pause", "cont":
		r.paused = e.Action == "pause"
	case "pass", "fail", "skip":
		r.verdict = verdict(e.Action)
		r.took = time.Duration(e.Elapsed * float64(time.Second))
		r.load = machineLoad()
		switch {
		case r.verdict != skipped:
		case r.attributes[testkit.Inconclusive] != "":
			r.verdict = inconclusive
		case r.attributes[testkit.KnownFailure] != "":
			r.verdict = knownFailure
		}
	}
}

// messageStart matches the first line of a message of a test, with the file that it names.
var messageStart = regexp.MustCompile(`(?m)^ +\w+_test\.go:\d+: \S.{0,300}`)

// messages returns the first lines of the last messages of a test. The logs of its servers follow them in its output, and
// would hide them from a reader of its end.
func (r *result) messages() string {
	const most = 8
	var text strings.Builder
	lines := messageStart.FindAllString(r.output.String(), -1)
	for _, line := range lines[max(0, len(lines)-most):] {
		text.WriteString(line + "\n")
	}
	return text.String()
}

// mark returns the mark of a test that has skipped itself because of it.
func (r *result) mark() (m tier.Mark, found bool) {
	return m, json.Unmarshal([]byte(r.attributes[tier.Attribute]), &m) == nil
}

// rejectSkips fails the tests that were skipped for another reason than their tier.
func rejectSkips(results []*result) {
	for _, r := range results {
		if _, marked := r.mark(); r.verdict == skipped && r.test != "" && !marked {
			r.verdict = failed
			r.output.WriteString("    A test must not be skipped in its own tier.\n")
		}
	}
}

// judge returns the verdict of several results. They have failed if no test has run. A parent does not
// count, because it passes if all its subtests are skipped.
func judge(results []*result) verdict {
	parents := map[[2]string]bool{}
	for _, r := range results {
		parents[[2]string{r.pkg, r.test[:max(0, strings.LastIndex(r.test, "/"))]}] = true
	}
	has := func(v verdict) bool {
		return slices.ContainsFunc(results, func(r *result) bool { return r.verdict == v && (v != passed || !parents[[2]string{r.pkg, r.test}]) })
	}
	for _, v := range []verdict{failed, stopped, inconclusive, knownFailure, passed} {
		if has(v) {
			return v
		}
	}
	return failed
}

// describe returns the output of the tests that did not pass, and a line like that of 'go test'.
func describe(title string, results []*result) string {
	var text strings.Builder
	var took time.Duration
	word, elsewhere := "ok  ", map[tier.Name]int{}
	for _, r := range results {
		took = max(took, r.took)
		switch r.verdict {
		case failed, inconclusive, stopped: // the goroutines of a hung test may be in the output of another
			text.WriteString(r.output.String())
			word = strings.ToUpper(string(judge(results)))
		case knownFailure:
			word = strings.ToUpper(string(judge(results)))
		}
		if m, marked := r.mark(); marked {
			elsewhere[firstTier(m)]++
		}
	}
	fmt.Fprintf(&text, "%s\t%s\t%.1fs", word, title, took.Seconds())
	for _, name := range []tier.Name{tier.SystemTesting, tier.Soaking, tier.Benchmarking, tier.Packaging} {
		if n := elsewhere[name]; n > 0 {
			fmt.Fprintf(&text, "\t(%d left to make %s)", n, name)
		}
	}
	return text.String() + "\n"
}

// summarize prints the slowest tests, the failed ones with their messages, and the totals.
func (r *runner) summarize() {
	tests := slices.DeleteFunc(slices.Clone(r.finished), func(t *result) bool { return t.test == "" })
	// A parent passes if its subtest has a known failure, and must not count as passed for it.
	tests = slices.DeleteFunc(tests, func(t *result) bool {
		return t.verdict == passed && slices.ContainsFunc(r.finished, func(o *result) bool { return o.verdict == knownFailure && o.pkg == t.pkg && o.within(t.test) })
	})
	if len(tests) == 0 {
		return
	}
	slices.SortFunc(tests, func(a, b *result) int { return cmp.Compare(b.took, a.took) })
	fmt.Println("\nThe slowest tests:")
	count := map[verdict]int{}
	for _, t := range tests[:min(20, len(tests))] {
		fmt.Printf("%7.1fs  %s %s\n", t.took.Seconds(), t.pkg, t.test)
	}
	for _, t := range tests {
		count[t.verdict]++
		switch {
		case t.hung:
			fmt.Printf("hung: %s %s\n%s", t.pkg, t.test, t.messages())
		case t.verdict == knownFailure:
			fmt.Printf("%s: %s %s: %s\n", t.verdict, t.pkg, t.test, t.attributes[testkit.KnownFailure])
		case t.verdict == failed || t.verdict == inconclusive:
			fmt.Printf("%s: %s %s\n%s", t.verdict, t.pkg, t.test, t.messages())
		}
	}
	fmt.Printf("The output of all tests is in %s.\n", r.logs)
	fmt.Printf("%d passed, %d failed, %d skipped", count[passed], count[failed]+count[inconclusive], count[skipped])
	if n := count[knownFailure]; n > 0 {
		fmt.Printf(", known failures: %d", n)
	}
	fmt.Println()
}

// firstTier returns the tier that runs a marked test most often.
func firstTier(m tier.Mark) tier.Name {
	if slices.Contains(m.Tiers, tier.SystemTesting) {
		return tier.SystemTesting
	}
	return m.Tiers[0]
}
