package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/soak"
	"github.com/scloudstack/pharos/integration/testkit"
)

func TestMain(m *testing.M) {
	lab.RunPart()
	restore := prioritize()
	code := m.Run()
	restore()
	os.Exit(code)
}

// prioritize gives this process a larger share of the processors than the hundreds of servers, each of
// which has a session of its own (sched(7), autogroup). A customer who waits for a processor would
// record outages that do not exist. Not all kernels have such groups.
func prioritize() (restore func()) {
	const file = "/proc/self/autogroup"
	before, _ := os.ReadFile(file)
	_, nice, _ := strings.Cut(string(before), " nice ")
	_ = os.WriteFile(file, []byte("-15"), 0)
	return func() { _ = os.WriteFile(file, []byte(nice), 0) }
}

// shortNights are the scripts in the folder nights that 'make test' plays, each with one engine. The
// longest ones come first.
var shortNights = []string{
	"both-cities-lost-postgresql", "city-a-lost-mariadb", "dwdm-cut-mariadb", "switchover-mariadb", "quiet-postgresql",
}

// TestFixedNights plays the short nights. With PHAROS_ALL_NIGHTS=1, it plays all scripts with both engines.
// The tutorial runs beside them, because it mostly waits.
func TestFixedNights(t *testing.T) {
	nights := shortNights
	if soak.Number(t, "PHAROS_ALL_NIGHTS", 0) > 0 {
		nights = allNights(t)
	}
	nights = append([]string{"tutorial"}, nights...)
	sideBySide(t, nights, func(t *testing.T, i int) {
		if i == 0 {
			followTutorial(t)
			return
		}
		name, e := splitNight(nights[i])
		script := document(t, "integration/shop/nights/"+name+".txt")
		n := newNight(t, e, 1, strings.Split(script, "\n")...)
		n.play(script)
		record := n.morning(testkit.Timeout)
		expect(t, n.judge(t, record), name, e)
		testAlterations(t, nights[i], record)
	})
}

// sideBySide runs subtests in their order, one for each core. A night needs half a core, and more during
// its setup and its runs. With three on two cores, the shop really is down.
func sideBySide(t *testing.T, names []string, test func(t *testing.T, i int)) {
	var all errgroup.Group
	all.SetLimit(runtime.GOMAXPROCS(0))
	for i, name := range names {
		all.Go(func() error {
			t.Run(name, func(t *testing.T) { test(t, i) })
			return nil
		})
	}
	_ = all.Wait()
}

// allNights returns the name of each script with each engine.
func allNights(t *testing.T) (nights []string) {
	t.Helper()
	files, err := os.ReadDir("nights")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		for _, e := range engines {
			nights = append(nights, strings.TrimSuffix(f.Name(), ".txt")+"-"+e.name)
		}
	}
	return nights
}

func splitNight(night string) (name string, e engine) {
	for _, e = range engines {
		if name, found := strings.CutSuffix(night, "-"+e.name); found {
			return name, e
		}
	}
	panic("found " + night + ", expected a name that ends with an engine")
}

// TestRandomNights plays PHAROS_NIGHTS nights, from the seed PHAROS_SEED on. The engines alternate.
// With PHAROS_WITH_RUNS=1, it leaves out the seeds without a switchover.
// The violations of a seed depend on timing, so failing-nights.txt lists all random nights as one. A
// long series must violate each of their rules.
func TestRandomNights(t *testing.T) {
	const longSeries = 20
	count, withRuns := soak.Number(t, "PHAROS_NIGHTS", 0), soak.Number(t, "PHAROS_WITH_RUNS", 0) > 0
	var nights []string
	var seeds []uint64
	for seed := soak.Number(t, "PHAROS_SEED", 1); len(seeds) < count; seed++ {
		e := engines[seed%len(engines)]
		repeats := len(seeds) > 0 && strings.HasSuffix(nights[len(nights)-1], e.name)
		if !repeats && (!withRuns || strings.Contains(randomScript(uint64(seed)), "switchover")) {
			nights, seeds = append(nights, fmt.Sprintf("seed-%d-%s", seed, e.name)), append(seeds, uint64(seed))
		}
	}
	var violated sync.Map
	sideBySide(t, nights, func(t *testing.T, i int) {
		_, e := splitNight(nights[i])
		n := newNight(t, e, seeds[i])
		dawn := time.Now().Add(105 * time.Second) // the restores take the rest of two minutes
		n.play(randomScript(seeds[i]))
		violations := n.judge(t, n.morning(max(time.Second, time.Until(dawn))))
		for _, v := range violations {
			violated.Store(v.Rule, true)
		}
		if len(violations) > 0 {
			expect(t, violations, "random", e)
		}
	})
	for _, e := range engines {
		for _, rule := range listedRules(t, "random", e) {
			if _, found := violated.Load(rule); !found && len(nights) >= longSeries {
				t.Errorf("no random night violates %s: remove it from failing-nights.txt", rule)
			}
		}
	}
}

// judge returns the violations of a night, and logs them.
func (n *night) judge(t *testing.T, record *judge.Record) []judge.Violation {
	t.Helper()
	n.saveArtifacts(t, record)
	violations := record.Violations()
	for _, v := range violations {
		t.Log(v)
	}
	return violations
}

// expect fails the test unless the violations of a night are those in failing-nights.txt.
func expect(t *testing.T, violations []judge.Violation, night string, e engine) {
	t.Helper()
	for _, problem := range compare(violations, listedRules(t, night, e)) {
		t.Error(problem)
	}
}

// compare returns the differences between the violations of a night and the rules that are listed for it.
func compare(violations []judge.Violation, listed []judge.Rule) (problems []string) {
	if len(violations) == 0 && len(listed) > 0 {
		return []string{"the night passes: remove it from failing-nights.txt"}
	}
	for _, v := range violations {
		if !slices.Contains(listed, v.Rule) {
			problems = append(problems, fmt.Sprintf("%s is not in failing-nights.txt for this night", v.Rule))
		}
	}
	slices.Sort(problems)
	return slices.Compact(problems)
}

func TestCompare(t *testing.T) {
	outage := []judge.Violation{{Rule: judge.UpInOutage}}
	for _, c := range []struct {
		name       string
		violations []judge.Violation
		listed     []judge.Rule
		fails      bool
	}{
		{"passes", nil, nil, false},
		{"fails", outage, nil, true},
		{"fails as listed", outage, []judge.Rule{judge.UpInOutage}, false},
		{"listed, but passes", nil, []judge.Rule{judge.UpInOutage}, true},
		{"fails for another reason", outage, []judge.Rule{judge.SilentRow}, true},
	} {
		if problems := compare(c.violations, c.listed); len(problems) > 0 != c.fails {
			t.Errorf("%s: found %q, expected a failure: %t", c.name, problems, c.fails)
		}
	}
}

// TestDocumentedAccounts checks that the setup creates the account for backups exactly as the guide says.
func TestDocumentedAccounts(t *testing.T) {
	for _, e := range engines {
		script := "deploy/databases/" + e.name + "-backup.sql"
		if statements := codeBlock(document(t, "docs/recovery.md"), "grants of "+e.name); !strings.Contains(document(t, script), statements) {
			t.Errorf("%s lacks these statements of docs/recovery.md:\n%s", script, statements)
		}
	}
}

// listedRules returns the rules that failing-nights.txt has for a night.
func listedRules(t *testing.T, name string, e engine) (rules []judge.Rule) {
	t.Helper()
	for line := range strings.Lines(document(t, "integration/shop/failing-nights.txt")) {
		if f := strings.Fields(line); len(f) > 3 && f[0] == name && (f[1] == e.name || f[1] == "both") {
			rules = append(rules, judge.Rule(f[2]))
		}
	}
	return rules
}

// saveArtifacts saves the record, its timeline and the logs. 'go test -artifacts' keeps them.
func (n *night) saveArtifacts(t *testing.T, record *judge.Record) {
	t.Helper()
	text, err := json.Marshal(record)
	n.must(err)
	files := map[string]string{"record.json": string(text), "timeline.txt": fmt.Sprintln(t.Name(), time.Now()) + record.Timeline()}
	for name, log := range n.logs() {
		files[name+".log"] = log.Text()
	}
	for name, text := range files {
		n.must(os.WriteFile(filepath.Join(t.ArtifactDir(), name), []byte(text), 0o644))
	}
}
