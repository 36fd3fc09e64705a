//go:build soak

package stories

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestLongStories plays the stories in the folder long. They are variants of the other stories, of the
// nights of integration/shop, or of schedules of the simulation.
func TestLongStories(t *testing.T) { play(t, "long", "SKEWED="+skewed(t)) }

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
