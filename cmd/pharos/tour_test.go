package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// visitor has a home, in which the demo runs with its database, and a terminal.
type visitor struct {
	t       *testing.T
	home    string
	demo    *host.Process
	exports string // the commands that have changed the terminal's environment
}

func newVisitor(t *testing.T) *visitor {
	t.Helper()
	v := &visitor{t: t, home: testkit.ShortDir(t)}
	t.Cleanup(func() {
		if outside, err := os.Readlink(filepath.Join(v.dir(), "databases")); err == nil {
			_ = os.RemoveAll(outside)
		}
	})
	return v
}

func (v *visitor) dir() string { return filepath.Join(v.home, ".local/share/pharos-demo") }

func (v *visitor) command(line string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", v.exports+line)
	cmd.Dir = v.home
	cmd.Env = []string{"HOME=" + v.home, "PATH=" + os.Getenv("PATH"), "TZ=UTC", "LANG=xx_XX.UTF-8", "PGPORT=1"} // the last two must not matter
	return cmd
}

// start starts the demo, and waits only for its socket.
func (v *visitor) start(program string) {
	v.t.Helper()
	socket := filepath.Join(v.dir(), "demo.sock")
	_ = os.Remove(socket)
	demo := testkit.Start(v.t, nil, v.command("exec "+program+" demo --port 0"), testkit.NewLog(v.t, "the demo"))
	v.demo = demo
	v.t.Cleanup(func() { _ = demo.Stop(testTimeout) })
	testkit.Within(v.t, testTimeout, testkit.WhileRunning(demo, func() error {
		_, err := os.Stat(socket)
		return err
	}))
}

// run runs a command once. It must succeed, and print all of the texts.
func (v *visitor) run(line string, texts ...string) string {
	v.t.Helper()
	out, err := v.command(line).CombinedOutput()
	v.t.Logf("$ %s\n%s", line, out)
	if err != nil || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(string(out), text) }) {
		v.t.Fatalf("%s: %v, expected %q", line, err, texts)
	}
	if strings.HasPrefix(line, "export ") {
		v.exports += line + "\n"
	}
	return strings.ReplaceAll(string(out), v.home, "~")
}

// end ends the demo with a signal, and waits until none of its processes is left.
func (v *visitor) end(signal syscall.Signal) {
	v.t.Helper()
	servers, err := filepath.EvalSymlinks(filepath.Join(v.dir(), "databases"))
	if err != nil {
		v.t.Fatal(err)
	}
	var pids []int
	folders, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range folders {
		if dir, _ := os.Readlink(link); dir == v.home || strings.HasPrefix(dir, servers) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(link)))
			pids = append(pids, pid)
		}
	}
	if err := v.demo.Signal(signal); err != nil || len(pids) < 3 {
		v.t.Fatalf("found the processes %v: %v", pids, err)
	}
	for _, pid := range pids {
		testkit.Within(v.t, testTimeout, testkit.Gone(pid))
	}
}

// tourVolatile has the parts of the tour's output that depend on the moment, beside those of volatile.
var tourVolatile = []struct {
	found *regexp.Regexp
	with  string
}{
	{regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d +\w+ +waiting .*\n(?: .*\n)*`), ""}, // shown after three seconds
	{regexp.MustCompile(`\s+`), " "},
	{regexp.MustCompile(` \d+ photos? (is|are) only at city-[ab]( and city-[ab])?\.`), ""},
	{regexp.MustCompile(`still missing: .+?\. The run continues`), "still missing: CAUSE. The run continues"},
	{regexp.MustCompile(`[\d,]+ of [\d,]+ (photos|confirmed)`), "N of N $1"},
	{regexp.MustCompile(`of [\d,]+ orders lost`), "of N orders lost"},
	{regexp.MustCompile(`(at remote|→ remote)(, which has N of N photos) \d+ of`), "$1$2 N of"}, // that replica is asynchronous
	{regexp.MustCompile(`(~/|/var/tmp/pharos-demo-)\S+`), "FOLDER"},
	{regexp.MustCompile(`(to-remote|shopdb)-\w{4}`), "RUN"},
	{regexp.MustCompile(`(:\d\d)(\.\d)? \([\d.]+ MB\)`), "$1 (SIZE)"},
	{regexp.MustCompile(`\d+:[0-9A-F]+/[0-9A-F]+`), "POSITION"},
}

// restoreTime finds the time that drop-table prints, and that the visitor pastes.
var restoreTime = regexp.MustCompile(`--at \S+`)

// photosAfterRepair finds the counts of photos that must be equal.
var photosAfterRepair = regexp.MustCompile(`(The shop is at \S+ which has) (\S+) of (\S+) photos`)

func withoutVolatile(text string) string {
	if m := photosAfterRepair.FindStringSubmatch(text); m != nil && m[2] == m[3] {
		text = strings.Replace(text, m[0], m[1]+" all photos", 1)
	}
	for _, v := range tourVolatile {
		text = v.found.ReplaceAllString(text, v.with)
	}
	return strings.TrimSpace(text) + "\n"
}

// tourSteps returns the commands of the tour, which begins in the README.
func tourSteps(t *testing.T) (steps []runbookStep) {
	t.Helper()
	start := testkit.Section(readPage(t, "README.md"), "Lose a site in the demo")
	for _, page := range []string{start, readPage(t, "docs/tour.md")} {
		found, err := readRunbook(page)
		if err != nil || len(found) == 0 {
			t.Fatalf("found %d commands: %v", len(found), err)
		}
		steps = append(steps, found...)
	}
	return steps
}

func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(testkit.Path(t, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestTour pastes the tour: each command runs once, without a pause, and prints all that is shown.
func TestTour(t *testing.T) {
	tier.System(t, tier.Alone)
	t.Parallel()
	steps := tourSteps(t)
	v := newVisitor(t)
	v.start("pharos")
	var printed string
	for _, s := range steps {
		if hides := regexp.MustCompile(`sleep|\.\.\.|…`); hides.MatchString(s.command + s.want) {
			t.Errorf("%s: it waits, or hides output", s.command)
		}
		printed = v.run(restoreTime.ReplaceAllLiteralString(s.command, restoreTime.FindString(printed)))
		if got, want := withoutVolatile(printed), withoutVolatile(s.want); !loosely(want).MatchString(got) {
			t.Errorf("%s: found\n%sexpected\n%s", s.command, got, want)
		}
	}
	v.end(syscall.SIGKILL)
}

// TestDemoWithDatabase runs the demo as another user than root, through its drill, all its failures and restarts.
func TestDemoWithDatabase(t *testing.T) {
	tier.Soak(t, 5*time.Minute)
	t.Parallel()
	const none, whole = "\n0 of ", "All sites have current copies"
	const asNobody = "setpriv --reuid 65534 --regid 65534 --clear-groups ./pharos"
	v := newVisitor(t)
	v.run(`cp "$(command -v pharos)" . && chown 65534 .`)
	v.run("export PHAROS_DATA_DIR=~/.local/share/pharos-demo")
	v.start(asNobody)
	v.run("pharos demo orders", none)
	v.run("pharos backup list shopdb", "Restorable to any time")
	v.run("pharos drill to-remote", "the query of shopdb", "Passed.")
	// Replicas reach the end of a switched segment before the primary, which must not be fenced for that.
	v.run(`cd $PHAROS_DATA_DIR && for i in $(seq 10); do echo "CREATE TABLE t$i (); SELECT pg_switch_wal();"; done |
		PGPASSFILE=databases/pgpass LC_ALL=C psql -qo /dev/null -v ON_ERROR_STOP=1 -h 127.0.1.21 -p "$(sed -n 4p databases/city-a/data/postmaster.pid)" -U postgres`)
	v.run("pharos demo drop-table", "city-a: the table orders was dropped")
	v.end(syscall.SIGINT)

	v.start(asNobody)
	at := restoreTime.FindString(v.run("pharos demo orders", "has no table orders"))
	v.run("echo yes | pharos restore shopdb "+at, "restored at city-a")
	v.run("pharos demo orders", "until the table was back", "shopdb   at city-a", none)
	v.run("pharos demo cut dwdm", "shopdb   at city-a", none)
	v.run("pharos demo reconnect dwdm", whole)
	v.run("pharos demo isolate city-a", "shopdb   city-a → city-b", none)
	v.run("pharos demo reconnect city-a", whole)
	v.end(syscall.SIGINT)

	v.start(asNobody)
	v.run("pharos demo kill city-a city-b", "Only an operator")
	v.run("echo yes | pharos failover to-remote --reason flood --node edge-r", "Done.")
	v.run("pharos status --verbose --node edge-r", "no replica")
	v.run("pharos demo revive city-a city-b", whole)
	v.run("pharos site readmit city-a city-b --reason dry")
	v.run("pharos failback to-remote --reason dry", "Done.")
	v.run("pharos demo orders", "shopdb   remote → city-a")
	v.end(syscall.SIGKILL)
}
