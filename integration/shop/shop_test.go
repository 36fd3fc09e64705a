package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestMain(m *testing.M) {
	lab.RunPart()
	restore := func() {}
	if now := tier.Current(); now != tier.Testing && now != tier.Listing {
		restore = prioritize()
	}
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

// shortNights are the nights of 'make test-system'.
var shortNights = []string{
	"both-cities-lost-postgresql", "city-a-lost-mariadb", "dwdm-cut-mariadb", "switchover-mariadb", "quiet-postgresql",
	"drill-wordpress",
}

// usualNight is the duration of most nights, with their setup.
const usualNight = 2 * time.Minute

// onlyEngine has the nights whose subject is not the database, or only one engine, each with the one engine that plays it.
// Other nights play their failovers, switchovers and restores with both engines.
var onlyEngine = map[string]string{
	"cities-lost-in-turn":    "mariadb", // only its replicas are searched for transactions of their own
	"cloud-by-name":          "postgresql",
	"dataset-behind":         "mariadb",
	"dead-balancer":          "mariadb",
	"forged-record":          "postgresql",
	"group":                  "mariadb",
	"public-domain":          "postgresql",
	"public-domain-lost":     "mariadb",
	"rebuild-source-lost":    "postgresql", // MariaDB needs no rebuild after a crash
	"refused-switchover":     "postgresql",
	"target-balancer-frozen": "postgresql",
	"two-operators":          "mariadb",
}

// TestFixedNights plays each script in the folder nights with each engine. A night needs half a core, and more
// during its setup and its runs. With three on two cores, the shop really is down.
func TestFixedNights(t *testing.T) {
	for _, name := range scripts(t) {
		for _, e := range engines {
			if only, found := onlyEngine[name]; found && only != e.name {
				continue
			}
			night := name + "-" + e.name
			var options []tier.Option
			if slices.Contains(shortNights, night) {
				options = append(options, tier.AlsoSystem)
			}
			t.Run(night, func(t *testing.T) {
				tier.Soak(t, usualNight, options...)
				t.Parallel()
				testAlterations(t, night, playFixed(t, name, e, usualSize))
			})
		}
	}
}

// deletedByMistake is a night that only the other applications can play: our shop deletes nothing.
const deletedByMistake = `with-restores
wait 62s
delete-orders
run city-a pharos restore --plan repair --at $(date -u -d '1 minute ago' +%FT%TZ) --reason INC-12
finish city-a
await city-a`

// TestApplications plays five nights with each application of examples/applications.
func TestApplications(t *testing.T) {
	for _, app := range applications {
		for _, name := range []string{"city-a-lost", "drain", "both-cities-lost", "deleted-by-mistake", "drill"} {
			night := name + "-" + app.name
			options := []tier.Option{tier.Needs(app.peer)}
			if slices.Contains(shortNights, night) {
				options = append(options, tier.AlsoSystem)
			}
			t.Run(night, func(t *testing.T) {
				tier.Soak(t, 3*time.Minute, options...)
				t.Parallel()
				script := deletedByMistake
				if name != "deleted-by-mistake" {
					script = document(t, "integration/shop/nights/"+name+".txt")
				}
				v := variantFor(script, size{orders: 2 * time.Second}) // MediaWiki needs 0.7 s of a core for one
				v.app = app
				n := newNight(t, app.engine, 1, v)
				n.play(script)
				n.judge(t, night, n.morning())
			})
		}
	}
}

// TestFullSizeNights plays the nights with restores at full size. The loss of the city needs 20 GiB of memory.
func TestFullSizeNights(t *testing.T) {
	twice := usualSize
	twice.rounds = 2
	for _, night := range []struct {
		name string
		size size
	}{
		{"city-destroyed", size{orders: time.Second / 200, mib: 1024, rounds: 1}},
		{"ransomware", twice},
		{"repair-owner-killed", twice},
		{"repair-restorer-killed", twice},
	} {
		for _, e := range engines {
			t.Run(night.name+"-"+e.name, func(t *testing.T) {
				tier.Bench(t)
				playFixed(t, night.name, e, night.size)
			})
		}
	}
}

// TestRandomNights plays the night of a seed. The engines have different scripts.
func TestRandomNights(t *testing.T) {
	for i, e := range engines {
		t.Run(e.name, func(t *testing.T) {
			tier.Soak(t, 3*time.Minute, tier.Seeded)
			t.Parallel()
			seed := uint64(tier.Seed(t))
			script := randomScript(seed, uint64(i))
			t.Logf("the script of the seed %d:\n%s", seed, script)
			n := newNight(t, e, seed, variantFor(script, usualSize))
			n.play(script)
			n.judge(t, "random", n.morning())
		})
	}
}

// scripts returns the names of the scripts in the folder nights.
func scripts(t *testing.T) (names []string) {
	t.Helper()
	files, err := os.ReadDir("nights")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		names = append(names, strings.TrimSuffix(f.Name(), ".txt"))
	}
	return names
}

func playFixed(t *testing.T, name string, e engine, s size) *judge.Record {
	t.Helper()
	script := document(t, "integration/shop/nights/"+name+".txt")
	n := newNight(t, e, 1, variantFor(script, s))
	n.play(script)
	record := n.morning()
	n.judge(t, name, record)
	return record
}

// judge fails the test if a night has violations. If they are those in failing-nights.txt, it is a known failure.
// It reports the number of checks and of violations as attributes, so that the runner can judge a series of nights.
func (n *night) judge(t *testing.T, name string, record *judge.Record) {
	t.Helper()
	n.saveArtifacts(t, record)
	violations, applied := record.Judge()
	t.Attr("rules", applied.String())
	t.Attr("violations", strconv.Itoa(len(violations)))
	listed := listedRules(t, name, n.engine)
	var certain []judge.Violation
	for _, v := range violations {
		t.Log(v)
		if took := v.Delay.To.Sub(v.Delay.From); took > v.Delay.Limit && !slices.Contains(listed, v.Rule) {
			testkit.InTime(t, string(v.Rule), v.Delay.From, took, v.Delay.Limit)
		} else {
			certain = append(certain, v)
		}
	}
	if name == "random" && len(certain) == 0 {
		return // most seeds do not show a listed failure
	}
	problems := compare(certain, listed)
	for _, problem := range problems {
		t.Error(problem)
	}
	if len(problems) == 0 && len(listed) > 0 {
		testkit.EndAsKnownFailure(t, fmt.Sprintf("it violates %s, as failing-nights.txt says", certain[0].Rule))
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
	var packed strings.Builder
	packer, err := zstd.NewWriter(&packed)
	n.must(err)
	n.must(json.NewEncoder(packer).Encode(record))
	n.must(packer.Close())
	files := map[string]string{"record.json.zst": packed.String(), "timeline.txt": fmt.Sprintln(t.Name(), time.Now()) + record.Timeline()}
	for name, log := range n.logs() {
		files[name+".log"] = log.Text()
	}
	for name, text := range files {
		n.must(os.WriteFile(filepath.Join(t.ArtifactDir(), name), []byte(text), 0o644))
	}
}
