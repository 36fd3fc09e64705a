// Package situations has the most likely states of a cluster, as real nodes of the demo have reported
// them, and the rules for the first screen. The tests of the command line and of the dashboard make
// their golden screens from these recordings. TestSituations in cmd/pharos records them.
package situations

import (
	"embed"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/replication"
)

//go:embed testdata/*.json
var recordings embed.FS

// Situation is everything that a node has reported at one time.
type Situation struct {
	Name     string               `json:"-"`
	Status   api.Status           `json:"status"`
	Reports  []summary.NodeReport `json:"reports"`
	Plans    api.Plans            `json:"plans"`
	Datasets []replication.Status `json:"datasets"`
}

// All returns the recorded situations. Their summaries are made anew, by the present program.
func All(t *testing.T) (all []Situation) {
	t.Helper()
	files, err := recordings.ReadDir("testdata")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		s := Situation{Name: strings.TrimSuffix(f.Name(), ".json")}
		text, err := recordings.ReadFile(path.Join("testdata", f.Name()))
		if err == nil {
			err = json.Unmarshal(text, &s)
		}
		if err != nil {
			t.Fatalf("%s: %v", f.Name(), err)
		}
		s.Reports[0].Runs = api.ActiveRuns(s.Plans.Runs, s.Status.Decision.Now)
		s.Status.Summary = summary.New(s.Status.Decision, s.Reports)
		all = append(all, s)
	}
	return all
}

// Limits of a problem on the first screen.
const (
	maxLines   = 5
	maxColumns = 100
)

var (
	implementation = regexp.MustCompile(`(?i)\b(voters?|claim(s|ed)?|registers?|leases?|owners?)\b[^-]`)
	rawError       = regexp.MustCompile(`(?i)dial tcp|failed to connect|SQLSTATE|context deadline|\bEOF\b|no such file|exit status|error:`)
	command        = regexp.MustCompile(`\bpharos [a-z]`)
)

// Faults returns the rules that the text of one problem breaks.
func Faults(problem string) (faults []string) {
	lines := 0
	for line := range strings.Lines(strings.TrimSpace(problem)) {
		lines += 1 + (utf8.RuneCountInString(strings.TrimSuffix(line, "\n"))-1)/maxColumns
	}
	if lines > maxLines {
		faults = append(faults, fmt.Sprintf("it has %d lines of %d columns, expected at most %d", lines, maxColumns, maxLines))
	}
	if word := implementation.FindString(problem + " "); word != "" {
		faults = append(faults, fmt.Sprintf("it has the word %q of the implementation", word))
	}
	if text := RawError(problem); text != "" {
		faults = append(faults, fmt.Sprintf("it has the raw error %q", text))
	}
	if n := len(command.FindAllString(problem, -1)); n > 1 {
		faults = append(faults, fmt.Sprintf("it suggests %d commands, expected at most one", n))
	}
	return faults
}

// RawError returns the first sign of a raw error in a text, or "".
func RawError(text string) string { return rawError.FindString(text) }

// Golden compares a screen with its file, or with update writes the file. It also checks the problems of the screen.
func Golden(t *testing.T, file, screen string, problems []string, update bool) {
	t.Helper()
	for _, problem := range problems {
		for _, fault := range Faults(problem) {
			t.Errorf("%s: %s:\n%s", file, fault, problem)
		}
	}
	if update {
		if err := os.WriteFile(file, []byte(screen), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want, err := os.ReadFile(file); err != nil || string(want) != screen {
		t.Errorf("%s: %v; found the screen below. If it is right, run the test with -update.\n%s", file, err, screen)
	}
}
