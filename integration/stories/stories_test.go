// Package stories tells what may happen to three sites, as text, and holds the cluster to it.
package stories

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestMain(m *testing.M) {
	lab.RunPart()
	goleak.VerifyTestMain(m)
}

// durations are the variables of the stories, in the short and in the long form.
var durations = []struct {
	name        string
	short, long time.Duration
}{
	{"HOLD", 5 * time.Second, time.Minute},
	{"LOSS", 30 * time.Second, 5 * time.Minute},
	{"FLAP", 40 * time.Second, 3 * time.Minute},
	{"REJOIN", 3 * time.Second, 10 * time.Minute},
	{"DARK", 4 * time.Second, 10*time.Minute + 30*time.Second},
}

// TestStories plays the stories beside this file.
func TestStories(t *testing.T) { play(t, ".", tier.AlsoSystem) }

// TestLongStories plays the stories in the folder long. They are variants of the other stories, of the
// nights of integration/shop, or of schedules of the simulation.
func TestLongStories(t *testing.T) { play(t, "long") }

// play plays each story in a folder as a scenario, several at a time.
func play(t *testing.T, dir string, options ...tier.Option) {
	t.Parallel()
	lab.EachScenario(t, dir, func(t *testing.T, file, text string) {
		usual, variables := 30*time.Second, []string{"SEED=" + strconv.Itoa(tier.Seed(t))}
		for _, d := range durations {
			variables = append(variables, d.name+"="+tier.Size(d.short, d.long).String())
			if d.name != "REJOIN" { // a setting, for which $DARK waits
				usual += time.Duration(strings.Count(text, "$"+d.name)) * d.long
			}
		}
		marks := slices.Clone(options)
		if strings.Contains(text, "$SEED") {
			marks = append(marks, tier.Seeded)
		}
		tier.Soak(t, usual, marks...)
		t.Parallel()
		if strings.Contains(text, "$SKEWED") {
			variables = append(variables, "SKEWED="+skewed(t))
		}
		lab.Scenario(t, file, lab.Default(), variables...)
	})
}

// skewed builds a pharos whose clock may be off.
func skewed(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "pharos-skewed")
	build := exec.Command("go", "build", "-ldflags=-w", "-tags", "skew", "-o", program, "../../cmd/pharos")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", build, err, out)
	}
	return program
}
