package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// quickExit spares each program under the race detector a second at its end,
// which would count as the node's.
const quickExit = "atexit_sleep_ms=0"

func TestMain(m *testing.M) {
	if err := os.Setenv("GORACE", quickExit); err != nil {
		panic(err)
	}
	testscript.Main(leakChecked{m}, map[string]func(){"pharos": checkedMain})
}

// leakChecked runs the tests and wants no goroutine to be left.
type leakChecked struct{ m *testing.M }

func (l leakChecked) Run() int {
	code := l.m.Run()
	if code != 0 {
		return code
	}
	if err := goleak.Find(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// TestScripts runs the scripts that need only the program and a shell.
func TestScripts(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	runScripts(t, "testdata")
}

// TestScriptsWithPeers runs the scripts that need root or dig.
func TestScriptsWithPeers(t *testing.T) {
	tier.System(t)
	runScripts(t, "testdata/system")
}

// runScripts runs the scripts of a folder with the real program, its real sockets and real nodes. Each has
// a free DNS port in $PORT, one for gossip in $GOSSIP, and a data folder of its own in $PHAROS_DATA_DIR.
func runScripts(t *testing.T, dir string) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir:                 dir,
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup: func(env *testscript.Env) error {
			for _, name := range []string{"PORT", "GOSSIP"} {
				env.Setenv(name, strconv.Itoa(int(testkit.FreePort(t))))
			}
			env.Setenv("PHAROS_DATA_DIR", filepath.Join(env.WorkDir, "d"))
			env.Setenv("HOME", env.WorkDir)
			examples, err := filepath.Abs("../../examples")
			if err != nil {
				return err
			}
			env.Setenv("EXAMPLES", examples)
			env.Setenv("TZ", "UTC")
			env.Setenv("COLUMNS", testkit.Columns) // see checkedMain
			env.Setenv("GORACE", quickExit)
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"exits":     cmdExits,
			"until":     cmdUntil,
			"certs":     cmdCerts,
			"subst":     cmdSubst,
			"node-pid":  cmdNodePID,
			"kill-9":    cmdKill9,
			"different": cmdDifferent,
		},
	})
}

// cmdExits runs a command that has to end with a code: exits CODE CMD ARGS...
func cmdExits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE CMD ARGS...")
	}
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if want := args[0]; strconv.Itoa(got) != want {
		ts.Fatalf("exit code %d, want %s", got, want)
	}
}

// testTimeout is how long tests wait for a state before they fail. It bounds a hang, not the speed.
const testTimeout = time.Minute

// cmdUntil runs a command again and again until its output matches: until REGEXP CMD ARGS...
func cmdUntil(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until REGEXP CMD ARGS...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	ts.Check(testkit.Poll{For: testTimeout}.Until(func() error {
		cmd := exec.Command(args[1], args[2:]...) // not ts.Exec, which logs every try
		cmd.Dir = ts.MkAbs(".")
		for _, name := range []string{"PATH", "HOME", "TZ", "COLUMNS", "GORACE", "PHAROS_DATA_DIR"} {
			cmd.Env = append(cmd.Env, name+"="+ts.Getenv(name))
		}
		if out, err := cmd.CombinedOutput(); err != nil || !want.Match(out) {
			return fmt.Errorf("found no %q, %v, in\n%s", args[0], err, out)
		}
		return nil
	}))
}

// cmdSubst replaces words in a file: subst FILE OLD NEW... A NEW of @FILE is
// what stands in that file.
func cmdSubst(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 || len(args)%2 == 0 {
		ts.Fatalf("usage: subst FILE OLD NEW...")
	}
	text := ts.ReadFile(args[0])
	for i := 1; i < len(args); i += 2 {
		if !strings.Contains(text, args[i]) {
			ts.Fatalf("%s has no %q", args[0], args[i])
		}
		with := args[i+1]
		if from, ok := strings.CutPrefix(with, "@"); ok {
			with = strings.TrimSpace(ts.ReadFile(from))
		}
		text = strings.ReplaceAll(text, args[i], with)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(text), 0o644))
}

// cmdNodePID puts the process number of the node with the data folder, or of
// one of several in it, into a variable: node-pid VAR [NODE]
func cmdNodePID(ts *testscript.TestScript, neg bool, args []string) {
	dir := filepath.Join(append([]string{ts.Getenv("PHAROS_DATA_DIR")}, args[1:]...)...)
	text, err := os.ReadFile(filepath.Join(dir, "lock"))
	ts.Check(err)
	ts.Setenv(args[0], strings.TrimSpace(string(text)))
}

// cmdKill9 kills a process and waits until it is gone: kill-9 PID
func cmdKill9(ts *testscript.TestScript, neg bool, args []string) {
	pid, err := strconv.Atoi(args[0])
	ts.Check(err)
	ts.Check(syscall.Kill(pid, syscall.SIGKILL))
	ts.Check(testkit.Poll{For: testTimeout}.Until(testkit.Gone(pid)))
}

// cmdDifferent wants two words to differ: different A B
func cmdDifferent(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 2 || (args[0] == args[1]) != neg {
		ts.Fatalf("%q", args)
	}
}
