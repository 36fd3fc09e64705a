package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// TestRunbooks runs each command of the runbooks and of docs/overrides.md on a demo. It compares
// the output with that on the page, by the rules in docs/runbooks/README.md.
func TestRunbooks(t *testing.T) {
	tier.System(t)
	t.Parallel()
	files, err := filepath.Glob("../../docs/runbooks/*.md")
	if err != nil {
		t.Fatal(err)
	}
	files = append(files, "../../docs/overrides.md")
	ran := 0
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		steps, err := readRunbook(string(text))
		if err != nil {
			t.Fatalf("%s: %v", f, err)
		}
		if len(steps) == 0 {
			if filepath.Base(f) != "README.md" {
				t.Errorf("%s has no command", f)
			}
			continue
		}
		ran++
		t.Run(strings.TrimSuffix(filepath.Base(f), ".md"), func(t *testing.T) {
			t.Parallel()
			r := startDemo(t)
			r.until(r.wholeDemo)
			for _, s := range steps {
				r.step(s)
			}
		})
	}
	if ran == 0 {
		t.Error("no runbook")
	}
}

// wholeDemo returns an error until all nodes reach each other, all endpoints are up, and the files are copied.
func (r *running) wholeDemo() error {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	for _, name := range []string{"edge-a", "edge-b", "edge-r"} {
		node := api.NewSocketClient(api.SocketPath(filepath.Join(r.dir, name)))
		s, err := node.Status(ctx)
		copies, copiesErr := node.Replication(ctx)
		node.Close()
		if err := errors.Join(err, copiesErr); err != nil {
			return err
		}
		for _, c := range copies {
			if c.CompleteTo.IsZero() {
				return fmt.Errorf("%s has no copy of %s", name, c.Dataset)
			}
		}
		if !s.Node.Readiness.Ready {
			return fmt.Errorf("%s is not ready: %s", name, s.Node.Readiness.Why)
		}
		for _, m := range s.Decision.Members {
			if !m.Reachable {
				return fmt.Errorf("%s does not hear %s", name, m.Node)
			}
		}
		for _, e := range s.Decision.Services[0].Endpoints {
			if e.Health != policy.Up {
				return fmt.Errorf("%s holds %s %s", name, e.Addresses[0], e.Health)
			}
		}
		if len(s.Summary.Problems) > 0 {
			return fmt.Errorf("%s has the alarm %s", name, s.Summary.Problems[0].Cause)
		}
	}
	return nil
}

// runbookStep is one command with what it prints.
type runbookStep struct {
	line    int
	command string
	looks   bool // it changes nothing, and is tried until it prints what is wanted
	exit    int
	want    string // as it stands there
	match   *regexp.Regexp
}

var exitLine = regexp.MustCompile(`^\[exit code (\d+)\]$`)

// readRunbook finds the commands in the blocks that are marked as console.
func readRunbook(text string) ([]runbookStep, error) {
	var steps []runbookStep
	inside := false
	for i, line := range strings.Split(text, "\n") {
		switch {
		case strings.HasPrefix(line, "```"):
			inside = !inside && strings.HasPrefix(line, "```console")
		case !inside:
		case strings.HasPrefix(line, "$ "):
			command := line[2:]
			steps = append(steps, runbookStep{line: i + 1, command: command, looks: onlyLooks(command)})
		case len(steps) == 0:
			return nil, fmt.Errorf("line %d: a block begins with a command ($ ...), found %q", i+1, line)
		default:
			s := &steps[len(steps)-1]
			if m := exitLine.FindStringSubmatch(line); m != nil {
				s.exit, _ = strconv.Atoi(m[1])
				continue
			}
			s.want += line + "\n"
		}
	}
	for i := range steps {
		if err := layoutFault(steps[i].want, defaultWidth); err != nil {
			return nil, fmt.Errorf("line %d: %w", steps[i].line, err)
		}
		steps[i].match = loosely(steps[i].want)
	}
	return steps, nil
}

// onlyLooks says whether a command may be given again and again.
func onlyLooks(command string) bool {
	if strings.Contains(command, "--dry-run") {
		return true
	}
	for _, look := range []string{"dig ", "pharos status", "pharos explain", "pharos audit", "pharos alarm list", "pharos site list", "pharos override list", "pharos gate list", "pharos cluster status", "pharos replication status", "pharos replication compare", "pharos plan status"} {
		if strings.HasPrefix(command, look) {
			return true
		}
	}
	return false
}

// volatile is what differs from run to run, the longer forms first.
var volatile = []struct{ found, accepted *regexp.Regexp }{
	{regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d`), regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d`)},
	{regexp.MustCompile(`\d\d:\d\d:\d\d`), regexp.MustCompile(`\d\d:\d\d:\d\d`)},
	{regexp.MustCompile(`~/\.local/share/pharos-demo`), regexp.MustCompile(`\S*/d`)},
	{regexp.MustCompile(`\d+ \([0-9a-f]{8}\)`), regexp.MustCompile(`\d+ \([0-9a-f]{8}\)`)},
	{regexp.MustCompile(`revision \d+`), regexp.MustCompile(`revision \d+`)},
	{regexp.MustCompile(`edge-[abr]/\d+`), regexp.MustCompile(`edge-[abr]/\d+`)},
	{regexp.MustCompile(`1 to \d+`), regexp.MustCompile(`1 to \d+`)},
	{regexp.MustCompile(`\b[0-9a-f]{64}\b`), regexp.MustCompile(`[0-9a-f]{64}`)},
	{regexp.MustCompile(`edge-([abr])  [0-9a-f]{8}\b`), regexp.MustCompile(`edge-[abr]\s+[0-9a-f]{8}`)},
	{regexp.MustCompile(`shop/\d+\.\d+\.edge-[abr]`), regexp.MustCompile(`shop/\d+\.\d+\.edge-[abr]`)},
	{regexp.MustCompile(`move      \d+,`), regexp.MustCompile(`move\s+\d+,`)},
	{regexp.MustCompile(`:(5300|18080)\b`), regexp.MustCompile(`:\d+`)},
	{regexp.MustCompile(`\b(\d+(\.\d+)? ?(µs|ms|s|m|h|d)\b)+( (ago|old))?|\bnow\b`), regexp.MustCompile(`(?:(?:\d+(?:\.\d+)? ?(?:µs|ms|s|m|h|d))+(?: (?:ago|old))?|now)`)},
	{regexp.MustCompile(`\bby ann\b`), regexp.MustCompile(`by \S+`)},
	{regexp.MustCompile(`\bann\b`), regexp.MustCompile(`\S+`)},
	{regexp.MustCompile(`…`), regexp.MustCompile(`.*(?:\n\x20+.*)*?`)},
	{regexp.MustCompile(` +`), regexp.MustCompile(` `)},
}

// gap accepts spaces or the break of a wrapped line, whose place depends on what is volatile.
const gap = `(?: *\n)? +`

// loosely is what accepts an output, and others that differ in what is volatile.
func loosely(want string) *regexp.Regexp {
	var b strings.Builder
	b.WriteString(`\A`)
	lines := slices.Collect(strings.Lines(want))
	for i, line := range lines {
		if line = strings.TrimRight(line, " \n"); line == "..." {
			b.WriteString(`(?:.*\n)*?`)
			continue
		}
		for line != "" {
			at, end, with := len(line), len(line), ""
			for _, v := range volatile {
				if m := v.found.FindStringIndex(line); m != nil && m[0] < at {
					at, end, with = m[0], m[1], strings.ReplaceAll(v.accepted.String(), " ", "(?:"+gap+")")
				}
			}
			b.WriteString(regexp.QuoteMeta(line[:at]) + with)
			line = line[end:]
		}
		if i+1 == len(lines) || !strings.HasPrefix(lines[i+1], " ") { // else the next line starts with a gap
			b.WriteString(` *\n`)
		}
	}
	b.WriteString(`\z`)
	return regexp.MustCompile(b.String())
}

// step runs one command as the operator would.
func (r *running) step(s runbookStep) {
	r.t.Helper()
	command := strings.ReplaceAll(s.command, "-p 5300", "-p "+strconv.Itoa(r.port))
	command = strings.ReplaceAll(command, "~/.local/share/pharos-demo", r.dir)
	r.until(func() error {
		cmd := exec.Command("sh", "-c", command)
		cmd.Env = append(os.Environ(), "PHAROS_DATA_DIR="+r.dir, "TZ=UTC", "COLUMNS=")
		out, err := cmd.CombinedOutput()
		if len(out) > 0 && !bytes.HasSuffix(out, []byte("\n")) {
			out = append(out, '\n')
		}
		if code := cmd.ProcessState.ExitCode(); code == s.exit && s.match.Match(out) {
			return nil
		}
		err = fmt.Errorf("line %d: %s\n%s(%v)\nwant, with exit code %d:\n%s", s.line, s.command, out, err, s.exit, s.want)
		if !s.looks {
			return testkit.Final(err)
		}
		return err
	})
}

// TestLoosely holds the rule to what it is to accept, and to refuse.
func TestLoosely(t *testing.T) {
	for _, tc := range []struct {
		want, got string
		fits      bool
	}{
		{"Done: drain of site/city-a, by ann, in revision 5.\n", "Done: drain of site/city-a, by root, in revision 12.\n", true},
		{"Done: drain of site/city-a, by ann, in revision 5.\n", "Done: drain of site/city-b, by root, in revision 12.\n", false},
		{"  edge-a  city-a  silent for 6s  2 (b303ff8a)\n", "  edge-a  city-a  silent for 1m6s  17 (00112233)\n", true},
		{"  edge-a  city-a  silent for 6s\n", "  edge-a  city-a  alive\n", false},
		{"ALARMS\n...\nNext: x\n", "ALARMS\n  one\n  two\nNext: x\n", true},
		{"ALARMS\n...\nNext: x\n", "ALARMS\nNext: y\n", false},
		{"drained by ann 5s ago: a\n  reason\n", "drained by\n  root 12s\n  ago: a reason\n", true},
		{"a reason\n", "a\nreason\n", false},
		{"127.0.2.1\n", "127.0.3.1\n", false},
		{"127.0.2.1\n", "127.0.2.1\n127.0.3.1\n", false},
		{"503 from 127.0.1.1:18080 after 12 ms\n", "503 from 127.0.1.1:4711 after 477 µs\n", true},
		{"edge-b  down  536ms old  refused\n", "edge-b  down  now        refused\n", true},
		{"move      2, 1s ago: …\n", "move      4, 12s ago: 127.0.1.1 is up\n", true},
		{"2 of 3 sites silent for 3s, no majority, serving revision 3\n", "1 of 3 sites silent for 3s, no majority, serving revision 3\n", false},
	} {
		if got := loosely(tc.want).MatchString(tc.got); got != tc.fits {
			t.Errorf("%q for %q: %v", tc.want, tc.got, got)
		}
	}
}
