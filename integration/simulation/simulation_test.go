package simulation

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
)

// finding is a seed that failed.
type finding struct {
	seed      uint64
	violation *Violation
}

// TestSchedules plays random schedules from the seed on: 1,000 with the build tag simulation, and 50 with real signatures,
// which take four fifths of the time.
func TestSchedules(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest, tier.Seeded)
	playMany(t, Generate, uint64(tier.Size(usual, 2*usual)))
}

// TestSides plays random partitions with secondaries.
func TestSides(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest, tier.Seeded)
	if total := playMany(t, GenerateSides, uint64(tier.Size(usual/5, 2*usual))); total.Followed == 0 {
		t.Error("no secondary was judged")
	}
}

func playMany(t *testing.T, generate func(seed uint64) *Schedule, many uint64) (total Count) {
	first := uint64(tier.Seed(t))
	if testing.Short() {
		many = min(many, 10)
	}
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	begun := time.Now()
	var next atomic.Uint64
	var mu sync.Mutex // guards what follows
	var agreed []time.Duration
	var worst time.Duration
	var slowest uint64 // the seed of the schedule that took longest to agree
	var found []finding
	var wait sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wait.Go(func() {
			for i := next.Add(1) - 1; i < many; i = next.Add(1) - 1 {
				r, err := Play(generate(first+i), nil)
				mu.Lock()
				if err != nil {
					r.Violation = &Violation{Rule: "form", Text: err.Error()}
				}
				if r.Violation != nil {
					found = append(found, finding{first + i, r.Violation})
				}
				total.Add(r.Count)
				if r.Agreed > worst {
					worst, slowest = r.Agreed, first+i
				}
				agreed = append(agreed, r.Agreed)
				mu.Unlock()
			}
		})
	}
	wait.Wait()
	slices.Sort(agreed)
	t.Logf("%d schedules, %.1f a second; agreed after the heal in %v (median), %v (p99), %v (worst, seed %d)", many,
		float64(many)/time.Since(begun).Seconds(), agreed[len(agreed)/2], agreed[len(agreed)*99/100], worst, slowest)
	t.Logf("%+v", total)
	report(t, generate, found)
	return total
}

// report prints the shortest schedules of what was found, one of each rule.
func report(t *testing.T, generate func(seed uint64) *Schedule, found []finding) {
	slices.SortFunc(found, func(a, b finding) int { return int(int64(a.seed) - int64(b.seed)) })
	told := map[string]int{}
	for _, f := range found {
		told[f.violation.Rule]++
		if told[f.violation.Rule] > 1 {
			continue
		}
		short := Shrink(generate(f.seed), func(s *Schedule) bool {
			r, err := Play(s, nil)
			return err == nil && r.Violation != nil && r.Violation.kin(f.violation)
		})
		r, _ := Play(short, nil)
		t.Errorf("seed %d: %s\nshortest schedule:\n%s%s\nto see the story, save it and run: PHAROS_PLAY=FILE go test -tags simulation -run TestPlay -v ./integration/simulation",
			f.seed, f.violation, short, r.Violation)
	}
	if len(found) > 0 {
		var seeds []string
		for _, f := range found[:min(len(found), 60)] {
			seeds = append(seeds, fmt.Sprintf("%d(%s)", f.seed, f.violation.Rule))
		}
		t.Errorf("%d violations: %v; seeds %s", len(found), told, strings.Join(seeds, " "))
	}
}

var update = flag.Bool("update", false, "rewrite the stories under testdata")

// TestStories plays the schedules under testdata: each was found by a run and mended, or stands for a rule. Behind its
// schedule stands its story: what was written, ordered and answered.
func TestStories(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no stories: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			head, _, _ := strings.Cut(string(text), storyMark)
			s, err := Parse(head)
			if err != nil {
				t.Fatal(err)
			}
			got := head + storyMark
			r, err := Play(s, func(line string) {
				if _, what, _ := strings.Cut(line, "s "); !strings.Contains(what, " → ") {
					got += what + "\n"
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			if r.Violation != nil {
				t.Fatalf("%s", r.Violation)
			}
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if diff := cmp.Diff(string(text), got); diff != "" {
				t.Errorf("the story differs (-want +got); go test ./integration/simulation -run Stories -update rewrites it:\n%s", diff)
			}
		})
	}
}

const storyMark = "---\n"

// TestPlay plays the schedule in the file PHAROS_PLAY and tells its story.
func TestPlay(t *testing.T) {
	file := os.Getenv("PHAROS_PLAY")
	s := Generate(uint64(tier.Seed(t)))
	if file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if s, err = Parse(string(text)); err != nil {
			t.Fatal(err)
		}
	}
	var lines []string
	r, err := Play(s, func(line string) { lines = append(lines, line) })
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s\n%s\n%s", s, strings.Join(lines, "\n"), r.End)
	if r.Violation != nil {
		t.Errorf("%s", r.Violation)
	}
}

// TestSame plays schedules twice: every run of one seed must be the same, else nothing could be played again.
func TestSame(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		var stories [2]string
		for i := range stories {
			var b strings.Builder
			if _, err := Play(Generate(seed), func(line string) { b.WriteString(line + "\n") }); err != nil {
				t.Fatal(err)
			}
			stories[i] = b.String()
		}
		if stories[0] != stories[1] {
			a, b := strings.Split(stories[0], "\n"), strings.Split(stories[1], "\n")
			for i := range a {
				if i >= len(b) || a[i] != b[i] {
					t.Fatalf("seed %d: two runs differ in line %d:\n%s\n%s", seed, i, a[i], b[min(i, len(b)-1)])
				}
			}
			t.Fatalf("seed %d: two runs differ in length", seed)
		}
	}
}

// TestParse reads what schedules print.
func TestParse(t *testing.T) {
	for seed := range uint64(200) {
		want := Generate(seed).String()
		s, err := Parse(want)
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, want)
		}
		if got := s.String(); got != want {
			t.Fatalf("seed %d: found\n%s\nexpected\n%s", seed, got, want)
		}
	}
}
