// Package stories tells what may happen to three sites, as text, and holds the cluster to it.
package stories

import (
	"os"
	"strconv"
	"testing"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/soak"
)

func TestMain(m *testing.M) {
	lab.RunPart()
	goleak.VerifyTestMain(m)
}

// scale is how long a test takes: as in make test, or as in make soak (PHAROS_SOAK).
type scale struct {
	runs                           int
	hold, loss, flap, rejoin, dark string
}

func scaled() scale {
	if soak.Long() {
		return scale{runs: 50, hold: "1m", loss: "5m", flap: "3m", rejoin: "10m", dark: "10m30s"}
	}
	return scale{runs: 2, hold: "5s", loss: "30s", flap: "40s", rejoin: "3s", dark: "4s"}
}

// TestStories plays the stories beside this file, several at a time: go test -parallel.
func TestStories(t *testing.T) { play(t, ".") }

// play plays the stories in a folder. The variables are added to the usual ones.
func play(t *testing.T, dir string, variables ...string) {
	t.Parallel()
	s := scaled()
	lab.ScenariosSideBySide(t, dir, lab.Default(), append(variables,
		"HOLD="+s.hold, "LOSS="+s.loss, "FLAP="+s.flap, "REJOIN="+s.rejoin, "DARK="+s.dark, "SEED="+strconv.Itoa(seed(t)))...)
}

// seed is that of the lines' chances; $PHAROS_SEED repeats a run's.
func seed(t *testing.T) int {
	t.Helper()
	text := os.Getenv("PHAROS_SEED")
	if text == "" {
		text = strconv.Itoa(os.Getpid())
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("PHAROS_SEED=%q: expected a number", text)
	}
	t.Logf("PHAROS_SEED=%d", n)
	return n
}
