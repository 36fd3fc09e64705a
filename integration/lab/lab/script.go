package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// EachScenario starts a subtest for each story of a folder (*.txt), with its path and its text.
func EachScenario(t *testing.T, dir string, test func(t *testing.T, file, text string)) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if len(files) == 0 {
		t.Fatalf("found no story in %s: %v", dir, err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { test(t, file, string(text)) })
	}
}

// Scenario plays a story on a lab of its own that starts from a topology. Variables, NAME=VALUE,
// stand in the story as $NAME.
func Scenario(t *testing.T, file string, start Topology, variables ...string) {
	t.Helper()
	PlayAll(testT{t}, testscript.Params{Files: []string{file}}, start, variables...)
}

// PlayAll is Scenario for other than tests, and for several files.
func PlayAll(t testscript.T, p testscript.Params, start Topology, variables ...string) {
	type stageKey struct{}
	p.Cmds = map[string]func(*testscript.TestScript, bool, []string){}
	for _, name := range Words() {
		p.Cmds[name] = func(ts *testscript.TestScript, negate bool, args []string) {
			stage := ts.Value(stageKey{}).(*Stage)
			err := stage.Do(append([]string{name}, args...), ts.Stdout(), ts.Stderr())
			switch {
			case err != nil && (!negate || errors.Is(err, errUsage)):
				ts.Fatalf("%v", err)
			case err == nil && negate:
				ts.Fatalf("it was to fail")
			}
		}
	}
	p.Setup = func(e *testscript.Env) error {
		read := func(name string) (string, error) {
			if !filepath.IsAbs(name) {
				name = filepath.Join(e.WorkDir, name)
			}
			text, err := os.ReadFile(name)
			return string(text), err
		}
		stage := NewStage(start, read, func(format string, args ...any) { e.T().Log(fmt.Sprintf(format, args...)) })
		e.Values[stageKey{}] = stage
		e.Vars = append(e.Vars, variables...)
		e.Defer(func() {
			f, is := e.T().(interface{ Failed() bool })
			if err := stage.Close(is && f.Failed()); err != nil {
				e.T().Fatal(err)
			}
		})
		return nil
	}
	testscript.RunT(t, p)
}

// testT plays a story in the test itself, without a further subtest.
type testT struct{ *testing.T }

func (t testT) Parallel()                          {}
func (t testT) Verbose() bool                      { return testing.Verbose() }
func (t testT) Run(_ string, f func(testscript.T)) { f(t) }
