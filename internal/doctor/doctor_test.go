package doctor

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
)

// folder has the files of a configuration.
type folder struct {
	t   *testing.T
	dir string
}

func newFolder(t *testing.T) folder { return folder{t, testkit.ShortDir(t)} }

func (f folder) path(name string) string { return filepath.Join(f.dir, name) }

// write writes a private file. It replaces $DIR with the folder, and each $PORT with a free port.
func (f folder) write(name, text string) {
	text = strings.ReplaceAll(text, "$DIR", f.dir)
	for strings.Contains(text, "$PORT") {
		text = strings.Replace(text, "$PORT", fmt.Sprint(testkit.FreePort(f.t)), 1)
	}
	testkit.WriteFiles(f.t, f.dir, map[string]string{name: text})
}

// options returns those of a node whose data folder has its name.
func (f folder) options(name string) config.Options {
	return config.Options{Node: name, DataDir: f.path(name), Starting: true, Getenv: func(string) string { return "" }}
}

// load writes pharos.yaml, and returns the input for the node a.
func (f folder) load(text string) Input {
	f.t.Helper()
	f.write("pharos.yaml", text)
	return f.input("a")
}

func (f folder) input(name string) Input {
	f.t.Helper()
	s, _, err := config.Load(f.path("pharos.yaml"), f.options(name))
	must(f.t, err)
	return Input{Settings: s, Timeout: time.Minute, User: passed("the tests run as pharos")}
}

// start runs a node until the test ends, and returns the input for the tests beside it.
func (f folder) start(name string) Input {
	t, in := f.t, f.input(name)
	n, err := node.New(in.Settings, node.Options{Load: f.options(name), Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	ended := make(chan error, 1)
	go func() { ended <- n.Run(t.Context()) }()
	t.Cleanup(func() { must(t, <-ended) })
	socket := api.SocketPath(in.Settings.DataDir)
	testkit.Eventually(t, func() error { return testkit.Ready(socket) })
	in.Node = api.NewSocketClient(socket)
	t.Cleanup(func() { in.Node.Close() })
	in.Status, err = in.Node.Status(t.Context())
	must(t, err)
	return in
}

// single returns a configuration in which the node a is the only node of two sites.
func single(roles string) string {
	return "sites: {east: {metro: east}, west: {metro: west}}\nnodes: {a: {site: east, address: 127.0.0.1, roles: [" + roles + "]}}\n"
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// row is a Finding without its subject. In an expected row, "..." stands for any text.
type row struct {
	Object       string
	Result       Result
	Text, Remedy string
}

func matches(pattern, text string) bool {
	return regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\.\.\.`, ".*") + "$").MatchString(text)
}

// compare returns an error unless the tests of a subject give exactly the expected rows.
func compare(ctx context.Context, in Input, subject string, want ...row) error {
	in.Subjects = []string{subject}
	var got []row
	for i, f := range Run(ctx, in).Findings {
		r := row{f.Object, f.Result, f.Text, f.Remedy}
		if i < len(want) {
			w := want[i]
			if w.Result == r.Result && matches(w.Object, r.Object) && matches(w.Text, r.Text) && matches(w.Remedy, r.Remedy) {
				r = w
			}
		}
		got = append(got, r)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		return fmt.Errorf("%s (-want +got):\n%s", subject, diff)
	}
	return nil
}

func expect(t *testing.T, in Input, subject string, want ...row) {
	t.Helper()
	if err := compare(t.Context(), in, subject, want...); err != nil {
		t.Error(err)
	}
}

func TestReportHasTheOrderOfSubjects(t *testing.T) {
	t.Parallel()
	in := newFolder(t).load(single("probe"))
	in.Subjects = []string{"alarms", "stores", "keys"}
	want := Report{Node: "a", Good: true, Findings: []Finding{ // neither result is a failure
		{"keys", "node key", NotTested, "the node creates it at its first start", ""},
		{"alarms", "", Warning, "there is no receiver, so a failover notifies nobody", "add the section alarms, or alert on the metrics"},
	}}
	if diff := cmp.Diff(want, Run(t.Context(), in)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestHangingTestFailsTheReportAndKeepsLaterFindings(t *testing.T) {
	t.Parallel()
	in := withZone(t)
	in.Timeout = 100 * time.Millisecond
	in.Subjects = []string{"delegation", "alarms"}
	synctest.Test(t, func(t *testing.T) {
		in.Resolver = func() (netip.AddrPort, error) {
			<-t.Context().Done()
			return netip.AddrPort{}, t.Context().Err()
		}
		begun := time.Now()
		got := Run(t.Context(), in)
		want := Report{Node: "a", Good: false, Findings: []Finding{
			{"delegation", "shop.example.", Failed, "the test hangs", "look for a file system or a server that does not answer"},
			{"alarms", "", Warning, "there is no receiver, so a failover notifies nobody", "add the section alarms, or alert on the metrics"},
		}}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
		if took := time.Since(begun); took != 5*in.Timeout {
			t.Errorf("the test was abandoned after %s, expected five times the timeout", took)
		}
	})
}
