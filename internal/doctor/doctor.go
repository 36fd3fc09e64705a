package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/zones"
)

// Result is the outcome of a test.
type Result string

// The results of a test. Only Failed needs an operator.
const (
	OK        Result = "ok"
	Failed    Result = "failed"
	Warning   Result = "warning"
	NotTested Result = "not_tested"
)

// Finding is the result of a test of one object.
type Finding struct {
	Subject string `json:"subject"`
	Object  string `json:"object"`
	Result  Result `json:"result"`
	Text    string `json:"text"`
	Remedy  string `json:"remedy,omitempty"` // for NotTested: the way to test it, if there is one
}

// Report has the findings in the order of Subjects.
type Report struct {
	Node     policy.NodeID `json:"node"`
	Running  bool          `json:"running"`
	Good     bool          `json:"good"` // no test has failed
	Findings []Finding     `json:"findings"`
}

// Input is a deployment, and the options for its tests.
type Input struct {
	Settings *config.Settings
	Zones    []*zones.Zone
	// Errors and Warnings are those of the configuration and the zones, with the files of this host.
	Errors, Warnings policy.Problems

	Node   *api.Client // nil unless the node is running
	Status api.Status  // of Node
	User   Finding     // from BecomeNodeUser

	Resolver func() (netip.AddrPort, error)
	Subjects []string      // nil for all
	Timeout  time.Duration // for the answer of a server
	Notify   bool          // send a test event to each receiver of alarms

	CallRebuild bool // call the rebuild scripts with --check
}

type subject struct {
	name  string
	start func(*doctor)
}

var subjects = []subject{
	{"configuration", (*doctor).configuration},
	{"keys", (*doctor).keys},
	{"ports", (*doctor).ports},
	{"clocks", (*doctor).clocks},
	{"delegation", (*doctor).delegation},
	{"checks", (*doctor).healthChecks},
	{"databases", (*doctor).databases},
	{"rebuild", (*doctor).rebuild},
	{"stores", (*doctor).storesAndLinks},
	{"machines", (*doctor).machines},
	{"plans", (*doctor).plans},
	{"alarms", (*doctor).alarms},
}

// Subjects returns the names of all subjects.
func Subjects() []string { return words.Each(subjects, func(s subject) string { return s.name }) }

// requestsPerTest is the number of times Input.Timeout that a whole test may take.
const requestsPerTest = 4

// longestWork is the time after which a test counts as hanging although it uses the processor.
const longestWork = 5 * time.Minute

// doctor is the state of Run.
type doctor struct {
	Input
	ctx     context.Context
	peers   []*peer
	subject string // of the tests that are started now
	tests   []test
}

type test struct {
	subject, object string
	done            chan []Finding
}

// Run runs all tests that the roles of the node need, at the same time.
func Run(ctx context.Context, in Input) Report {
	limit := requestsPerTest * in.Timeout
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// Work is no hang: on a slow host, the derivation of a key takes longer than that, and can't be interrupted.
	abandon, cancel := context.WithTimeout(context.WithoutCancel(ctx), longestWork+limit)
	defer cancel()
	abandon, cancel = supervise.WithStallLimit(abandon, limit+in.Timeout)
	defer cancel()
	go bounded.ReportActivity(abandon, os.Getpid())
	d := &doctor{Input: in, ctx: ctx}
	d.findPeers()
	for _, s := range subjects {
		d.subject = s.name
		if len(in.Subjects) == 0 || slices.Contains(in.Subjects, s.name) {
			s.start(d)
		}
	}
	r := Report{Node: in.Settings.Node.Name, Running: d.running(), Good: true, Findings: []Finding{}}
	for _, t := range d.tests {
		for _, f := range t.await(abandon) {
			f.Subject, f.Object = t.subject, strings.TrimSpace(t.object+" "+f.Object)
			f.Text = strings.TrimPrefix(f.Text, f.Object+": ")
			r.Findings, r.Good = append(r.Findings, f), r.Good && f.Result != Failed
		}
	}
	return r
}

func (t test) await(ctx context.Context) []Finding {
	select {
	case found := <-t.done:
		return found
	case <-ctx.Done():
	}
	if len(t.done) > 0 {
		return <-t.done
	}
	return []Finding{failed("the test hangs", "look for a file system or a server that does not answer")}
}

func (d *doctor) running() bool { return d.Node != nil }

// startAll starts a test with any number of findings. Their Object, if any, is appended to object.
func (d *doctor) startAll(object string, run func(context.Context) []Finding) {
	t := test{d.subject, object, make(chan []Finding, 1)}
	d.tests = append(d.tests, t)
	go func() { t.done <- run(d.ctx) }()
}

// start starts a test with one finding.
func (d *doctor) start(object string, run func(context.Context) Finding) {
	d.startAll(object, func(ctx context.Context) []Finding { return []Finding{run(ctx)} })
}

// add adds a finding that needs no test.
func (d *doctor) add(object string, f Finding) {
	d.start(object, func(context.Context) Finding { return f })
}

// request returns the context for one answer of a server.
func (d *doctor) request(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d.Timeout)
}

func passed(format string, args ...any) Finding {
	return Finding{Result: OK, Text: fmt.Sprintf(format, args...)}
}

// failed and notTested take a text or an error.
func failed(cause any, remedy string) Finding {
	return Finding{Result: Failed, Text: oneLine(cause), Remedy: remedy}
}

func notTested(reason any, remedy string) Finding {
	return Finding{Result: NotTested, Text: oneLine(reason), Remedy: remedy}
}

// oneLine also drops repeated lines: the driver of PostgreSQL has one for each attempt.
func oneLine(v any) string {
	return strings.Join(slices.Compact(words.Each(strings.Split(fmt.Sprint(v), "\n"), strings.TrimSpace)), " ")
}

func (f Finding) of(object string) Finding {
	f.Object = object
	return f
}

// afterStart is the remedy for tests that need the running node.
const afterStart = "run pharos doctor again when the nodes are running"

// installed tests a program without running it.
func installed(program string) Finding {
	if _, err := exec.LookPath(program); err != nil {
		return failed(err, "install "+program+", executable for the user of the node")
	}
	return passed("%s is installed", program)
}
