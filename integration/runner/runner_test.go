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

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// newRunner returns a runner for an empty repository on an idle machine.
func newRunner(t *testing.T) *runner {
	t.Helper()
	r := &runner{top: t.TempDir(), logs: t.TempDir(), only: regexp.MustCompile(""), cores: 2, commit: "c0", load: func() float64 { return 0 }}
	testkit.WriteFiles(t, r.top, map[string]string{historyFile: historyHeader})
	return r
}

// reread reads the history again, as the next command would. It returns its lines as "SCENARIO: RESULT".
func (r *runner) reread(t *testing.T) (lines []string) {
	t.Helper()
	var err error
	r.history, err = readHistory(filepath.Join(r.top, historyFile))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range r.history {
		lines = append(lines, fmt.Sprint(e.scenario, ": ", e.verdict))
	}
	return lines
}

// linkEndings returns a program with tests that end in every way.
func linkEndings(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "endings.test")
	if err := command(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags=-w", "-o", program, "./testdata/endings").Run(); err != nil {
		t.Fatal(err)
	}
	return program
}

func TestVerdicts(t *testing.T) {
	r, program := newRunner(t), linkEndings(t)
	for test, want := range map[string]verdict{
		"Passes":                  passed,
		"Passes|InAnotherTier":    passed,
		"InAnotherTier":           failed, // nothing has run
		"NoSuchTest":              failed,
		"Passes|Skips":            failed,
		"Fails":                   failed,
		"Passes|Crashes":          failed,
		"LateWithoutStall":        failed,
		"LateDuringStall":         inconclusive,
		"LaterThanTheStall":       failed,
		"LateAndLostData":         failed,
		"WaitsDuringStall":        inconclusive,
		"WaitsWithoutStall":       failed,
		"RowNeverArrives":         failed,
		"TwoWritersAfterTheStall": failed,
		"Passes|KnownFailure":     knownFailure,
		"KnownAndNewFailure":      failed,
		"Parent":                  failed, // of subtests that did not run
	} {
		j := job{log: test, tier: tier.Testing, command: testCommand(nil, ".", program, "-test.run=^Test("+test+")$")}
		results, _ := r.start(t.Context(), j, rejectSkips)
		if found := judge(results); found != want {
			t.Errorf("%s: found %s, expected %s\n%s", test, found, want, describe(test, results))
		}
	}
}

func TestHungTestCostsOnlyItsOwnLimit(t *testing.T) {
	t.Setenv("DEBIAN", "") // it would be in the names of the results
	r, program := newRunner(t), linkEndings(t)
	for _, c := range []struct {
		tests []string
		want  []string // in the order of their results
	}{
		{[]string{"Passes", "WaitsForItsTurn", "Hangs", "ComesLast"}, []string{"Passes: pass", "Hangs: fail", "WaitsForItsTurn: pass", "ComesLast: pass"}},
		{[]string{"HangsAfterItsSubtest", "ComesLast"}, []string{"HangsAfterItsSubtest: fail", "ComesLast: pass"}},
		{[]string{"Crashes", "KnownFailure"}, []string{"Crashes: fail", "KnownFailure: known failure"}},
		{[]string{"WaitsForItsTurn", "Panics"}, []string{"Panics: fail", "WaitsForItsTurn: pass"}},
	} {
		b := batch{tier: tier.Testing, recorded: true}
		for _, name := range c.tests {
			b.tests = append(b.tests, marked{pkg: ".", test: "Test" + name})
		}
		limit := func(test string) time.Duration {
			if strings.HasPrefix(test, "TestHangs") || test == "" && c.tests[0] == "HangsAfterItsSubtest" {
				return 3 * time.Second
			}
			return time.Hour
		}
		before := len(r.reread(t))
		if r.passBatch(t.Context(), b, func(flags []string) []string { return testCommand(nil, ".", program, flags...) }, limit) == nil {
			t.Errorf("%s: found no error", c.tests)
		}
		var found []string
		for _, line := range r.reread(t)[before:] {
			found = append(found, strings.NewReplacer(". Test", "", " in make test", "").Replace(line))
		}
		if diff := cmp.Diff(c.want, found); diff != "" {
			t.Errorf("%s: %s", c.tests, diff)
		}
	}
}

func TestWaitingIsNoHang(t *testing.T) {
	long := today.Add(-time.Hour)
	results := []*result{
		{since: long},
		{test: "TestParent", since: long},
		{test: "TestParent/child", since: long, paused: true},
		{test: "TestEnded", since: long, verdict: passed},
		{test: "TestBusy", since: today.Add(-time.Minute)},
	}
	limit := func(string) time.Duration { return time.Minute }
	if late := overdue(results, limit, today); late != nil {
		t.Errorf("found %q overdue, expected none", late.test)
	}
	if late := overdue(results, limit, today.Add(time.Second)); late != results[4] {
		t.Errorf("found %v overdue, expected TestBusy", late)
	}
}

// TestFuzzerEndsByTime would need half an hour for 20,000 inputs.
func TestFuzzerEndsByTime(t *testing.T) {
	t.Setenv("PHAROS_CACHE", t.TempDir())
	r, program, s := newRunner(t), linkEndings(t), fuzzer(".", "FuzzSlowly", 5*time.Second)
	j := job{log: s.name, tier: s.tier, command: testCommand(s.wrapper, ".", program, append(s.flags, "-test.run="+s.tests)...)}
	if v, results := r.run(t.Context(), j); v != passed {
		t.Errorf("found %s, expected %s\n%s", v, passed, describe(s.name, results))
	}
}

func TestOnlyNeededPackagesAreLinked(t *testing.T) {
	sources := map[string]source{
		"integration/bgp":       {marked: []string{"TestRoutes"}},
		"integration/databases": {marked: []string{"TestPair", "TestRoles"}, parents: []string{"TestPair"}},
		"integration/shop":      {marked: []string{"TestNights"}, parents: []string{"TestNights"}},
		"store":                 {marked: []string{"TestS3"}},
		"zones":                 {fuzzers: []string{"FuzzParse"}},
	}
	for pattern, want := range map[string]string{
		"":                           "bgp databases shop store",
		"TestRoutes":                 "bgp",
		"TestRoutes|TestS3$":         "bgp store",
		"^store":                     "store",
		"integration/shop":           "shop",
		"databases.*Pair/":           "databases",
		"Nights/(drain|quiet)-maria": "shop",
		"TestPair/site-dead$":        "databases",
		"site-dead":                  "databases shop", // only the programs can list their subtests
		"(?i)SITE-DEAD":              "databases shop",
		"TestRoles/grant":            "", // its mark is on the whole test
		"FuzzParse":                  "",
	} {
		var found []string
		for _, pkg := range (&runner{only: regexp.MustCompile(pattern)}).selectedPackages(sources) {
			found = append(found, filepath.Base(pkg))
		}
		slices.Sort(found)
		if strings.Join(found, " ") != want {
			t.Errorf("%q: found %q, expected %q", pattern, found, want)
		}
	}
	if found := (&runner{only: regexp.MustCompile("store.*MinIO")}).variedPackages(sources); !slices.Equal(found, []string{"store"}) {
		t.Errorf("found the variants of %q, expected those of store", found)
	}
}

func TestMarksAreFoundThroughFunctions(t *testing.T) {
	top := t.TempDir()
	testkit.WriteFiles(t, top, map[string]string{"part/a_test.go": `package part
func TestPlain(t *testing.T)  { tier.Seed(t); again(t) }
func again(t *testing.T)      { again(t) }
func TestDirect(t *testing.T) { tier.System(t) }
func TestTable(t *testing.T)  { t.Run("a", scenario) }
func FuzzIt(f *testing.F)     {}`, "part/b_test.go": `package part
func scenario(t *testing.T) { tier.Soak(t, time.Minute) }`})
	sources, err := readSources(top)
	want := map[string]source{"part": {marked: []string{"TestDirect", "TestTable"}, parents: []string{"TestTable"}, fuzzers: []string{"FuzzIt"}}}
	if diff := cmp.Diff(want, sources, cmp.AllowUnexported(source{})); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

var today = time.Date(2030, 3, 20, 0, 0, 0, 0, time.UTC)

// past returns a history of lines "DAYS-AGO SCENARIO SEED RESULT [VIOLATIONS RULES]", after a trip through its file.
// Each day has its own commit.
func past(t *testing.T, lines ...string) history {
	t.Helper()
	path := filepath.Join(t.TempDir(), "results.tsv")
	for _, line := range lines {
		var e entry
		var days int
		_, _ = fmt.Sscan(line, &days, &e.scenario, &e.seed, &e.verdict, &e.violations, &e.rules)
		e.date, e.commit, e.rules = today.AddDate(0, 0, -days), fmt.Sprint("c", days), strings.ReplaceAll(e.rules, ",", " ")
		if err := appendEntry(path, e); err != nil {
			t.Fatal(err)
		}
	}
	h, err := readHistory(path)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestProblems(t *testing.T) {
	h := past(t, "3 fixed 1 fail", "2 fixed 1 pass", "2 seeded 7 fail", "1 seeded 8 pass", "15 old 1 pass", "1 stalled 1 inconclusive", "1 racy 1 fail", "1 racy 1 pass")
	var found []string
	for _, name := range []string{"fixed", "seeded", "old", "stalled", "racy", "new"} {
		found = append(found, h.problems(name, recently(today))...)
	}
	want := []string{
		"fail          seeded (seed 7, commit c2, 2030-03-18)",
		"too old       old (commit c15, 2030-03-05)",
		"inconclusive  stalled (seed 1, commit c1, 2030-03-19)",
		"fail          racy (seed 1, commit c1, 2030-03-19)",
		"never ran     new",
	}
	if diff := cmp.Diff(want, found); diff != "" {
		t.Error(diff)
	}
}

func TestNights(t *testing.T) {
	h := past(t, "20 old 1 pass 0 a=1,b=1", "2 first 1 pass 0 a=3,b=0", "1 second 1 fail 2 a=0,b=0", "1 other 1 pass")
	if judged, truthful, unused := h.nights(recently(today)); judged != 2 || truthful != 1 || !slices.Equal(unused, []string{"b"}) {
		t.Errorf("found %d of %d and the unused rules %q, expected 1 of 2 and b", truthful, judged, unused)
	}
	if judged, truthful, _ := h.selected(regexp.MustCompile("first")).nights(recently(today)); judged != 1 || truthful != 1 {
		t.Errorf("with a selection: found %d of %d, expected 1 of 1", truthful, judged)
	}
}

func TestDamagedHistory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "results.tsv")
	if err := os.WriteFile(path, []byte(historyHeader+"<<<<<<< HEAD\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readHistory(path); err == nil || !strings.Contains(err.Error(), `results.tsv:2: found "<<<<<<< HEAD\n"`) {
		t.Errorf("found %v, expected the line", err)
	}
}

func TestOrderOfSoak(t *testing.T) {
	h := past(t, "1 recent 1 pass", "9 old 1 pass", "0 broken 77 fail")
	var scenarios []scenario
	for _, name := range []string{"recent", "old", "new", "broken"} {
		scenarios = append(scenarios, scenario{name: name, usual: time.Minute, seeded: name == "broken"})
	}
	scenarios = append(scenarios, scenario{name: "stage", usual: 5 * time.Minute, alone: true}, scenario{name: "next stage", usual: 9 * time.Minute, alone: true})
	q := newQueue(append(scenarios, scenario{name: "too long", usual: 2 * time.Hour}), h, false)
	var order []string
	for turn, more := q.next(time.Hour); more; turn, more = q.next(time.Hour) {
		order = append(order, fmt.Sprint(turn.name, " ", turn.seed))
	}
	if diff := cmp.Diff([]string{"broken 77", "new 1", "stage 1", "next stage 1", "old 1", "recent 1"}, order); diff != "" {
		t.Error(diff)
	}
}

func TestAThirdGoesToNewSeeds(t *testing.T) {
	scenarios := []scenario{{name: "random", usual: time.Minute, seeded: true}}
	for i := range 100 {
		scenarios = append(scenarios, scenario{name: fmt.Sprint(i), usual: 2 * time.Minute})
	}
	q, left := newQueue(scenarios, nil, true), time.Hour
	var onSeeds time.Duration
	for turn, more := q.next(left); more; turn, more = q.next(left) {
		if left -= turn.usual; turn.seed != 1 {
			onSeeds += turn.usual
		}
	}
	if left != 0 || onSeeds != 20*time.Minute {
		t.Errorf("found %v on new seeds and %v unused, expected 20m and none", onSeeds, left)
	}
}

func TestCoverageAddsUpOverRuns(t *testing.T) {
	report := module + "plan/run.go:12:\t*run.fence\t80.0%\n" +
		module + "plan/run.go:47:\t*run.promote\t0.0%\n" +
		module + "store/s3.go:9:\t*S3.Delete\t0.0%\n" +
		"total\t(statements)\t26.7%\n"
	reached, unreached := splitFunctions(report, []string{"plan/run.go *run.promote\n", "plan/run.go removedSince\n"})
	if want := []string{"plan/run.go *run.fence\n", "plan/run.go *run.promote\n"}; !slices.Equal(reached, want) {
		t.Errorf("reached %q, expected %q", reached, want)
	}
	if want := []string{"store/s3.go *S3.Delete\n"}; !slices.Equal(unreached, want) {
		t.Errorf("did not reach %q, expected %q", unreached, want)
	}
}
