// Package endings has tests that end in every way, for TestVerdicts.
package endings

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestPasses(t *testing.T)        {}
func TestInAnotherTier(t *testing.T) { tier.System(t) }
func TestSkips(t *testing.T)         { t.Skip("a tool is missing") }
func TestFails(t *testing.T)         { t.Error("lost a row") }
func TestCrashes(t *testing.T)       { os.Exit(2) }

// stall records that the scheduler and the disk both stall from now on.
func stall(t *testing.T, length time.Duration) (begun time.Time) {
	begun, path := time.Now(), t.TempDir()+"/stalls"
	line := fmt.Sprintln(begun.UnixNano(), begun.Add(length).UnixNano())
	if err := os.WriteFile(path, []byte(line+line), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv(testkit.StallsVariable, path)
	return begun
}

// late misses a limit by two seconds.
func late(t *testing.T, stalled time.Duration) {
	testkit.InTime(t, "the failover", stall(t, stalled), 5*time.Second, 3*time.Second)
}

func TestLateWithoutStall(t *testing.T)  { late(t, 0) }
func TestLateDuringStall(t *testing.T)   { late(t, 2*time.Second) }
func TestLaterThanTheStall(t *testing.T) { late(t, 1500*time.Millisecond) }

func TestLateAndLostData(t *testing.T) {
	late(t, 2*time.Second)
	t.Error("lost a row")
}

// wait has a check that fails once, after the limit. Its later results are the given error.
func wait(t *testing.T, stalled time.Duration, later error) {
	stall(t, stalled)
	err := errors.New("not yet")
	testkit.Within(t, 50*time.Millisecond, func() (now error) {
		time.Sleep(60 * time.Millisecond)
		now, err = err, later
		return now
	})
}

func TestWaitsDuringStall(t *testing.T)  { wait(t, time.Hour, nil) }
func TestWaitsWithoutStall(t *testing.T) { wait(t, 0, nil) }
func TestRowNeverArrives(t *testing.T)   { wait(t, time.Hour, errors.New("lost a row")) }

func TestTwoWritersAfterTheStall(t *testing.T) {
	wait(t, time.Hour, nil)
	t.Error("two writers")
}

func TestParent(t *testing.T) { t.Run("child", TestInAnotherTier) }

func TestKnownFailure(t *testing.T) {
	t.Run("night", func(t *testing.T) { testkit.EndAsKnownFailure(t, "it is up while orders fail") })
}

func TestKnownAndNewFailure(t *testing.T) {
	testkit.EndAsKnownFailure(t, "it is up while orders fail")
	t.Error("lost a row")
}

func TestWaitsForItsTurn(t *testing.T) { t.Parallel() }

// TestHangs prints all the time, which must not hide that it never ends.
func TestHangs(t *testing.T) {
	t.Run("child", func(t *testing.T) {
		for range time.Tick(100 * time.Millisecond) {
			t.Log("still waiting")
		}
	})
}

func TestHangsAfterItsSubtest(t *testing.T) {
	t.Run("child", TestWaitsForItsTurn)
	time.Sleep(time.Hour)
}

func TestPanics(t *testing.T) { panic("a bug") }

func TestComesLast(t *testing.T) {}

func FuzzSlowly(f *testing.F) {
	f.Add(1)
	f.Fuzz(func(*testing.T, int) { time.Sleep(100 * time.Millisecond) })
}
