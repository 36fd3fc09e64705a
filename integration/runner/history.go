package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// historyFile has a line for each run of a scenario, and of a test in race, test-system or test-packages.
// It is committed.
const historyFile = "integration/soak/results.tsv"

const historyHeader = "date\tcommit\tscenario\tseed\tseconds\tload\tresult\tviolations\trules\n"

// staleAfter is the age at which a result no longer counts.
const staleAfter = 14 * 24 * time.Hour

// entry is a line of the history.
type entry struct {
	date     time.Time // of the end
	commit   string
	scenario string
	seed     int
	took     time.Duration
	load     float64 // of the machine in the last minute of the run
	verdict  verdict

	// Only the nights of the shop have these: the number of false statements, and how often each
	// rule of the judge applied, as in "up/outage=3 loss/lag=0".
	violations, rules string
}

// newEntry returns the line for the results of a test with its subtests, or of a whole package.
func newEntry(name string, results []*result) entry {
	e := entry{scenario: name, verdict: judge(results)}
	for _, r := range results {
		if r.took >= e.took { // the time of a parent lacks that of its parallel subtests
			e.took = r.took
			e.load = r.load
		}
		e.violations = cmp.Or(e.violations, r.attributes["violations"])
		e.rules = cmp.Or(e.rules, r.attributes["rules"])
	}
	return e
}

// nameIn returns the name in the history of a test or package that another target than soak has run.
// Its short form must not count as a result of the scenario.
func nameIn(target, name string) string { return name + inMake + target }

const inMake = " in make "

func (e entry) String() string {
	line := fmt.Sprintf("%s\t%s\t%s\t%d\t%.0f\t%.1f\t%s\t%s\t%s", e.date.UTC().Format(time.RFC3339), e.commit, e.scenario, e.seed, e.took.Seconds(), e.load, e.verdict, e.violations, e.rules)
	return strings.TrimRight(line, "\t") + "\n"
}

// history has all entries, the oldest first.
type history []entry

// readHistory returns the entries of a file, and none if it does not exist.
func readHistory(path string) (h history, err error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	number := 0
	for line := range strings.Lines(string(text)) {
		if number++; line == historyHeader {
			continue
		}
		f := append(strings.Split(strings.TrimSuffix(line, "\n"), "\t"), make([]string, 8)...)
		e := entry{commit: f[1], scenario: f[2], verdict: verdict(f[6]), violations: f[7], rules: f[8]}
		var errs [4]error
		e.date, errs[0] = time.Parse(time.RFC3339, f[0])
		e.seed, errs[1] = strconv.Atoi(f[3])
		e.took, errs[2] = time.ParseDuration(f[4] + "s")
		e.load, errs[3] = strconv.ParseFloat(f[5], 64)
		if errors.Join(errs[:]...) != nil || !slices.Contains([]verdict{passed, failed, inconclusive, knownFailure}, e.verdict) {
			return nil, fmt.Errorf("%s:%d: found %q, expected the columns %q", path, number, line, historyHeader)
		}
		h = append(h, e)
	}
	slices.SortStableFunc(h, func(a, b entry) int { return a.date.Compare(b.date) }) // a merge may have mixed them
	return h, nil
}

// appendEntry adds a line to a file, which it creates if necessary.
func appendEntry(path string, e entry) error {
	text := e.String()
	if _, err := os.Stat(path); err != nil {
		text = historyHeader + text
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// last returns the newest entry of a scenario, or the zero entry if it never ran.
func (h history) last(scenario string) (last entry) {
	for _, e := range h {
		if e.scenario == scenario {
			last = e
		}
	}
	return last
}

// usual returns the median duration of the last three runs of a scenario with one of some verdicts, or 0
// if there is none.
func (h history) usual(scenario string, verdicts ...verdict) time.Duration {
	var all []time.Duration
	for _, e := range h {
		if e.scenario == scenario && slices.Contains(verdicts, e.verdict) {
			all = append(all, e.took)
		}
	}
	if len(all) == 0 {
		return 0
	}
	last := all[max(0, len(all)-3):]
	slices.Sort(last)
	return last[len(last)/2]
}

// planned returns the time to plan for a scenario with a declared duration.
func (h history) planned(scenario string, declared time.Duration) time.Duration {
	// A failure may have ended early, so it can only raise the declared time.
	return cmp.Or(h.usual(scenario, passed, knownFailure), max(declared, h.usual(scenario, failed, inconclusive)))
}

// limit returns the time limit of a test with a declared duration. Failures do not count: each hang would raise it.
func (h history) limit(scenario string, declared time.Duration) time.Duration {
	return timeLimit(max(declared, h.usual(scenario, passed, knownFailure)))
}

// open returns the runs of a scenario that did not pass, unless the same seed has passed since. A
// failure needs a pass on other code: on the same code, that only shows a race.
func (h history) open(scenario string) (open []entry) {
	for _, e := range h {
		if e.scenario == scenario {
			open = slices.DeleteFunc(open, func(former entry) bool {
				unexplained := former.verdict == failed && e.verdict != failed && former.commit == e.commit
				return former.seed == e.seed && !unexplained
			})
			if e.verdict != passed {
				open = append(open, e)
			}
		}
	}
	return open
}

// problems returns a line for each reason why a scenario must run.
func (h history) problems(scenario string, p period) (lines []string) {
	for _, e := range h.open(scenario) {
		lines = append(lines, fmt.Sprintf("%-13s %s (seed %d, commit %s, %s)", e.verdict, scenario, e.seed, e.commit, e.date.Format(time.DateOnly)))
	}
	counts := slices.ContainsFunc(h, func(e entry) bool { return e.scenario == scenario && e.verdict == passed && p.has(e) })
	switch last := h.last(scenario); {
	case last.date.IsZero():
		lines = append(lines, fmt.Sprintf("%-13s %s", "never ran", scenario))
	case len(lines) == 0 && !counts:
		lines = append(lines, fmt.Sprintf("%-13s %s (commit %s, %s)", "too old", scenario, last.commit, last.date.Format(time.DateOnly)))
	}
	return lines
}

// selected returns the entries whose scenario matches a pattern.
func (h history) selected(only *regexp.Regexp) history {
	return slices.DeleteFunc(slices.Clone(h), func(e entry) bool { return !only.MatchString(e.scenario) })
}

// nights returns how many nights of soak in a period were judged, how many of them had no false statement,
// and the rules that applied in none of them.
func (h history) nights(p period) (judged, truthful int, unused []string) {
	applied := map[string]bool{}
	for _, e := range h {
		if e.violations == "" || !p.has(e) || strings.Contains(e.scenario, inMake) {
			continue
		}
		if judged++; e.violations == "0" {
			truthful++
		}
		for _, field := range strings.Fields(e.rules) {
			rule, count, _ := strings.Cut(field, "=")
			applied[rule] = applied[rule] || count != "0"
		}
	}
	maps.DeleteFunc(applied, func(_ string, did bool) bool { return did })
	return judged, truthful, slices.Sorted(maps.Keys(applied))
}
