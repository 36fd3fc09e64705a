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
	inconclusive verdict = "inconclusive" // a time limit was missed during a stall of the machine
)

// result is that of a test, or of a whole package if the test has no name.
type result struct {
	pkg, test  string
	verdict    verdict // empty until the test ends
	took       time.Duration
	output     strings.Builder
	attributes map[string]string
}

// event is a line of 'go test -json'. See 'go doc cmd/test2json'.
type event struct {
	Action, Package, ImportPath, Test, Output, Key, Value string
	Elapsed                                               float64
}

// readResults returns the results in a stream of events. It calls ended with those of each package.
// A test without an end has failed, because its program has crashed or timed out.
func readResults(events io.Reader, ended func([]*result)) (all []*result) {
	index, open := map[[2]string]*result{}, map[string][]*result{}
	end := func(pkg string) {
		for _, r := range open[pkg] {
			r.verdict = cmp.Or(r.verdict, failed)
		}
		ended(open[pkg])
		delete(open, pkg)
	}
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			break
		}
		var e event
		if json.Unmarshal(line, &e) != nil || e.ImportPath != "" {
			fmt.Print(cmp.Or(e.Output, string(line))) // of the go command or the compiler
			continue
		}
		pkg := strings.TrimPrefix(e.Package, module)
		r := index[[2]string{pkg, e.Test}]
		if r == nil {
			r = &result{pkg: pkg, test: e.Test, attributes: map[string]string{}}
			index[[2]string{pkg, e.Test}], open[pkg], all = r, append(open[pkg], r), append(all, r)
		}
		if r.apply(e); r.test == "" && r.verdict != "" {
			end(pkg)
		}
	}
	for pkg := range open {
		end(pkg)
	}
	return all
}

func (r *result) apply(e event) {
	switch e.Action {
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			r.output.WriteString(e.Output)
		}
	case "attr":
		r.attributes[e.Key] = e.Value
	case "pass", "fail", "skip":
		r.verdict, r.took = verdict(e.Action), time.Duration(e.Elapsed*float64(time.Second))
		if r.verdict == skipped && r.attributes[testkit.Inconclusive] != "" {
			r.verdict = inconclusive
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
	for _, v := range []verdict{failed, inconclusive, passed} {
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
		if r.verdict == failed || r.verdict == inconclusive {
			text.WriteString(r.output.String())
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
		if count[t.verdict]++; t.verdict == failed || t.verdict == inconclusive {
			fmt.Printf("%s: %s %s\n%s", t.verdict, t.pkg, t.test, t.messages())
		}
	}
	fmt.Printf("The output of all tests is in %s.\n", r.logs)
	fmt.Printf("%d passed, %d failed, %d skipped\n", count[passed], count[failed]+count[inconclusive], count[skipped])
}

// firstTier returns the tier that runs a marked test most often.
func firstTier(m tier.Mark) tier.Name {
	if slices.Contains(m.Tiers, tier.SystemTesting) {
		return tier.SystemTesting
	}
	return m.Tiers[0]
}
