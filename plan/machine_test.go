package plan

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var update = flag.Bool("update", false, "rewrite the golden transcripts under testdata")

// TestTranscripts executes the commands in testdata. After each one, a line that starts with "> " has
// the state of the run and its next task. The commands are:
//
//	switchover | failover              begin a run
//	met [partial] [TEXT]               result of a check
//	unmet TEXT | change TEXT           the same, without and with a change that can help
//	obstacle TEXT | ask STATEMENT      the same, with an obstacle or a question
//	applied [ERROR]                    result of a change
//	reverted [TEXT] | stuck TEXT       result of an attempt to revert a step
//	confirm STATEMENT | resume | skip | abort
//	takeover NODE | collides RUN KIND
//	promoting                          the record of a new primary arrives
//	+DURATION                          time passes
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := transcript(t, string(want))
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("transcript differs (-want +got); go test ./plan -run Transcripts -update rewrites it:\n%s", diff)
			}
		})
	}
}

// TestEndOfARestoreIsNoticedSoon also limits the number of checks, each of which asks the database servers.
func TestEndOfARestoreIsNoticedSoon(t *testing.T) {
	for _, step := range []Step{StepSync, StepPromote} {
		m := newMachine(Run{Kind: Failover, State: Running, Step: step, Restores: []Restore{{}}}, Plan{Timeout: time.Hour})
		start, checks := time.Unix(1e9, 0), 0
		for now := start; now.Sub(start) < 10*time.Minute; now, checks = m.next, checks+1 {
			m.Checked(Condition{Text: "restoring"}, now)
			if pause, took := m.next.Sub(now), now.Sub(start); pause > 25*time.Millisecond+took/30 {
				t.Fatalf("found a pause of %s after %s of the step %s", pause, took, step)
			}
		}
		if checks > 750 {
			t.Errorf("found %d checks in ten minutes of the step %s", checks, step)
		}
	}
}

func transcript(t *testing.T, script string) string {
	var b strings.Builder
	var m *Machine
	now := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	start := now
	for line := range strings.Lines(script) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "> ") {
			continue
		}
		fmt.Fprintln(&b, line)
		if line == "" || line[0] == '#' {
			continue
		}
		word, text, _ := strings.Cut(line, " ")
		if d, isTime := strings.CutPrefix(word, "+"); isTime {
			passed, err := time.ParseDuration(d)
			if err != nil {
				t.Fatal(err)
			}
			now = now.Add(passed)
		} else if word == "switchover" || word == "failover" {
			run := Run{ID: "p-1", Owner: "edge-r1", Plan: "p", Kind: Kind(word), From: []policy.SiteID{"city-a"}, To: "remote", Sequence: moveSequence, State: Running, Step: StepCheck, Started: now}
			m = newMachine(run, Plan{RollbackAfter: 5 * time.Minute, Timeout: 5 * time.Minute})
		} else if !execute(m, word, text, now) {
			t.Fatalf("unknown command %q", line)
		}
		task := m.Next(now)
		fmt.Fprintf(&b, "> %s at %s; next: %s", m.State, m.Step, task.Do)
		if task.Do == Apply || task.Do == Revert || task.Do == Check {
			fmt.Fprintf(&b, " %s", task.Step)
		}
		if task.Do == Wait && !task.Until.IsZero() {
			fmt.Fprintf(&b, " until +%s", task.Until.Sub(start))
		}
		if m.Problem != "" {
			fmt.Fprintf(&b, "; %s", m.Problem)
		}
		fmt.Fprintln(&b)
	}
	return b.String()
}

// statement returns a question whose only statement is about the instance of an object at city-b.
func statement(name string) *Question {
	return &Question{Statements: []Statement{{Object: name, Site: "city-b"}}}
}

// execute carries out one command of a transcript. It reports false if the command is unknown.
func execute(m *Machine, word, text string, now time.Time) bool {
	switch word {
	case "met":
		text, partial := strings.CutPrefix(text, "partial")
		m.Checked(Condition{Met: true, Partial: partial, Text: text}, now)
	case "unmet":
		m.Checked(Condition{Text: text}, now)
	case "change":
		m.Checked(Condition{Text: text, Change: "change it"}, now)
	case "obstacle":
		m.Checked(Condition{Text: text, Obstacles: []words.Message{{Text: text}}}, now)
	case "ask":
		m.Checked(Condition{Question: statement(text)}, now)
	case "applied":
		var err error
		if text != "" {
			err = errors.New(text)
		}
		m.Applied(err, now)
	case "reverted":
		m.Reverted(Condition{Met: true, Text: text}, now)
	case "stuck":
		m.Reverted(Condition{Text: text}, now)
	case "confirm":
		m.Obey(Command{Action: word, Question: statement(text)}, policy.Stamp{}, now)
	case "resume", "skip", "abort":
		m.Obey(Command{Action: word, Author: "alice"}, policy.Stamp{}, now)
	case "promoting":
		m.PromotionStarted(now)
	case "collides":
		id, kind, _ := strings.Cut(text, " ")
		m.Collides(&Run{ID: id, Kind: Kind(kind), To: "remote", State: Running}, now)
	case "overtaken":
		m.Overtaken(text, now)
	case "takeover":
		m.TakeOver(policy.NodeID(text))
	default:
		return false
	}
	return true
}

// TestRollbackLimitsFence limits the first change of a fence too, because its program can hang.
func TestRollbackLimitsFence(t *testing.T) {
	now := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	m := newMachine(Run{Kind: Switchover, Sequence: moveSequence, State: Running, Step: StepFence}, Plan{RollbackAfter: time.Minute, Timeout: time.Minute})
	m.Checked(Condition{Change: "stop the applications"}, now)
	if task := m.Next(now); task.Do != Apply || !task.Until.Equal(now.Add(time.Minute)) {
		t.Errorf("found %+v, expected a change that ends after one minute", task)
	}
}
