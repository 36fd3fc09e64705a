package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var wrongPlural = regexp.MustCompile(`(^|[ (])1 (session|client|object|file|record|node|site|service|endpoint|zone|name|change|error|warning|obstacle|check|run)s\b`)

// layoutFault returns an error if text has a wrong plural, or a line that is too wide although it could be broken.
func layoutFault(text string, width int) error {
	for line := range strings.SplitSeq(text, "\n") {
		if columns(line) > width && len(unbreakable(line)) > 1 {
			return fmt.Errorf("found %d columns, expected at most %d: %s", columns(line), width, line)
		}
		if wrongPlural.MatchString(line) {
			return fmt.Errorf("found a wrong plural: %s", line)
		}
	}
	return nil
}

// checkedMain is main for scripts. Whatever their COLUMNS, it fails if the output has a fault at the default width.
func checkedMain() {
	var text strings.Builder
	code := (&app{mirror: &page{w: &text, width: defaultWidth}, serving: serveReports}).run()
	if err := layoutFault(text.String(), defaultWidth); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 99
	}
	os.Exit(code)
}

// TestAllTextUsesPages keeps text from bypassing the wrapping, and with it checkedMain.
func TestAllTextUsesPages(t *testing.T) {
	files, _ := filepath.Glob("*.go")
	direct := regexp.MustCompile(`Fprint\w*\((a\.out|a\.err|p\.w),.*`)
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if found := direct.Find(source); found != nil && name != "print.go" && name != "table.go" {
			t.Errorf("%s: found %s, expected linef or verbatimf of a page", name, found)
		}
	}
}

func TestWidth(t *testing.T) {
	for value, want := range map[string]int{"": 100, "0": 100, "wide": 100, "-3": 100, "1": 40, "132": 132} {
		a := &app{getenv: func(string) string { return value }}
		if got := a.page().width; got != want {
			t.Errorf("COLUMNS=%s: found %d, expected %d", value, got, want)
		}
	}
}

func TestWrapKeepsCommandsWhole(t *testing.T) {
	for text, whole := range map[string]string{
		"To continue: %s. To undo it, wait":     `pharos failover shop --to remote --reason "INC-7: fire, or worse"`,
		"see '%s' for the reason":               "pharos plan status to-remote-7f3a",
		"stop that server: run %s on its host":  "systemctl stop postgresql",
		"it lacks a privilege: run %s, then go": "GRANT RELOAD, SLAVE MONITOR ON *.* TO 'pharos'@'%'",
		"it is read-only: run %s, then go on":   "ALTER SYSTEM SET default_transaction_read_only = off",
		"find out why, then run %s":             "/usr/lib/pharos/rebuild-postgresql 10.1.0.5 5432",
		"for the last good one, use %s or so":   `--at "2026-11-23 12:00:00"`,
		"can't read %s: it is missing":          `"/srv/my photos/a b.jpg"`,
		"it ended at %s, after a while":         "2026-11-23 12:00:00",
		"it has copied %s so far":               "3.1 GB",
	} {
		for width := leastWidth; width <= defaultWidth; width++ {
			line := strings.Repeat("word ", 6) + fmt.Sprintf(text, whole)
			got := wrap(line, width)
			if !strings.Contains(got, whole) || !slices.Equal(strings.Fields(got), strings.Fields(line)) || layoutFault(got, width) != nil {
				t.Fatalf("at %d columns:\n%s", width, got)
			}
		}
	}
}

func TestWrapIndents(t *testing.T) {
	const text = "the quick brown fox jumps over the lazy dog, and runs away"
	for start, want := range map[string]string{
		"":                     "the quick brown fox jumps over the lazy dog, and runs\n  away",
		"  1. ":                "  1. the quick brown fox jumps over the lazy dog, and\n     runs away",
		"\x1b[32mok\x1b[0m  ":  "\x1b[32mok\x1b[0m  the quick brown fox jumps over the lazy dog, and\n    runs away",
		"机房断电 ":                "机房断电 the quick brown fox jumps over the lazy dog,\n  and runs away",
		"  → pharos explain x": "  → pharos explain x" + text,
	} {
		if got := wrap(start+text, 54); got != want {
			t.Errorf("found\n%s\nexpected\n%s", got, want)
		}
	}
}

// TestPagesFitEveryWidth prints the widest pages, which the scripts can't reach without database servers.
func TestPagesFitEveryWidth(t *testing.T) {
	const command = `pharos failover to-remote --reason "INC-7: fire" --break-glass data-loss`
	long := strings.Repeat("shopdb at city-a accepts writes of 3 clients; ", 4)
	fault := "failed to connect:\n\t10.1.0.5:5432 (db): refused\n\t10.1.0.5:5432 (db): refused\n"
	now := plan.Condition{Text: long + fault, Change: long, Warnings: []string{"twice " + long}, Question: &plan.Question{Warnings: []string{long}}}
	steps := []plan.ForecastStep{{Step: "fence", Text: long, Now: now}, {Step: "promote", Text: long + "run " + command, Now: now}}
	run := plan.Run{Problem: fault, Steps: []plan.StepRecord{{Step: "fence", Result: "ok", Started: noon, Evidence: long + "run " + command}}}
	for width := leastWidth; width <= 130; width += 10 {
		var b strings.Builder
		p := &page{w: &b, width: width, color: true}
		p.forecast(plan.Forecast{Steps: steps, Obstacles: []words.Message{{Text: long + "run " + command}}})
		p.report(run)
		p.run(run)
		p.plans(api.Plans{Plans: []plan.Overview{{Name: "to-remote", Databases: strings.Fields(long), Datasets: strings.Fields(long)}}})
		got := b.String()
		if err := layoutFault(got, width); err != nil {
			t.Errorf("%v in\n%s", err, got)
		}
		if strings.Count(got, command) != 4 || strings.Count(got, "twice") != 1 || strings.Count(got, "refused") != 3 || strings.Contains(got, `\`) {
			t.Errorf("found a broken command, a repetition or an escape at %d columns:\n%s", width, got)
		}
	}
}

func TestProblemHasItsRawErrorLast(t *testing.T) {
	var b strings.Builder
	(&page{w: &b, width: 60}).problem(summary.Problem{
		Severity: policy.Warning, Since: noon,
		Title:   "A switchover of plan to-remote would fail",
		Reason:  "shopdb at remote does not answer",
		Error:   "dial tcp 10.3.0.5:5432: connect: connection refused",
		Command: "pharos switchover to-remote --dry-run",
	}, noon.Add(time.Minute))
	const want = `! A switchover of plan to-remote would fail  for 1m
  shopdb at remote does not answer
  → pharos switchover to-remote --dry-run
  error: dial tcp 10.3.0.5:5432: connect: connection refused
`
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Error(diff)
	}
}
