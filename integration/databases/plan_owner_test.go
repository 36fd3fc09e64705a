package databases

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// moments are those at which the owner of a run fails: before and after each change. They are texts of its log.
var moments = []string{
	"next=check state=running step=start", "next=apply state=running step=fence", "next=check state=running step=sync",
	"next=apply state=running step=promote", "next=check state=running step=verify", "next=apply state=running step=redirect",
	"next=check state=running step=protect", "next=apply state=running step=protect",
}

// ownerFault is a failure of a run's owner.
type ownerFault struct {
	name       string
	begin, end func(c *cluster, node string) error
	lasts      bool // until the run has ended; otherwise, for 5 to 30 s
}

var ownerFaults = []ownerFault{
	{
		"killed",
		func(c *cluster, node string) error { return c.nodes[node].Process().Kill() },
		func(c *cluster, node string) error { c.nodes[node].Launch(); return nil }, true,
	},
	{
		"frozen",
		func(c *cluster, node string) error { return c.nodes[node].Process().Signal(syscall.SIGSTOP) },
		func(c *cluster, node string) error { return c.nodes[node].Process().Signal(syscall.SIGCONT) }, false,
	},
	{
		"cut off",
		func(c *cluster, node string) error { return c.link(node, c.network.unplug) },
		func(c *cluster, node string) error { return c.link(node, c.network.plug) }, false,
	},
}

func (c *cluster) link(node string, change func(name, bridge string)) error {
	for bridge := range networks {
		change(node, bridge)
	}
	return nil
}

// testOwnerFails moves the service by plan while the owner of the run fails. There are 48 kinds of such runs,
// and the seed selects the first. Two members never accept writes at the same time, no
// acknowledged row is lost, and each run ends. If it waits, the command in its alarm ends it.
func testOwnerFails(t *testing.T, c *cluster, e engineOfPlan) {
	pairs := len(moments) * len(ownerFaults)
	runs, seed := tier.Size(1, 4, 2*pairs), tier.Seed(t)
	chance := rand.New(rand.NewPCG(uint64(seed), 0))
	writes := startChecker(t, e, "owner")
	first := (seed - 1) / pairs % 2 // 1 begins with a failback
	for i := first; i < first+runs; i++ {
		kind, pair := "switchover", seed+i/2
		if i%2 == 1 {
			kind, pair = "failback", pair+pairs/2-1 // neighbors differ in everything
		}
		c.moveBefore(kind, writes)
		c.failOwner(kind, moments[pair%len(moments)], ownerFaults[pair%len(ownerFaults)], chance, writes)
		if t.Failed() {
			return
		}
	}
	writes.stop()
	writes.check()
	e.complete(&writes.load)
	e.lostNothing()
}

// observer is a node that owns no runs.
const observer = "city-b"

// moveBefore moves the service to the site that a run leaves, if it is not there.
func (c *cluster) moveBefore(kind string, writes *checker) {
	c.t.Helper()
	var site string
	testkit.Eventually(c.t, func() (err error) {
		site, err = writes.writable()
		return err
	})
	before := ""
	switch {
	case kind == "switchover" && site == "remote":
		before = "failback"
	case kind == "failback" && site != "remote":
		before = "switchover"
	default:
		return
	}
	c.ready(observer, before)
	c.must(observer, "", before, "to-remote", "--reason", "test")
}

// failOwner starts a run whose owner fails at a moment, and waits until it has ended.
func (c *cluster) failOwner(kind, moment string, fault ownerFault, chance *rand.Rand, writes *checker) {
	c.t.Helper()
	c.ready(observer, kind)
	source, err := writes.writable()
	if err != nil {
		c.t.Fatal(err)
	}
	watch := c.watchLogs()
	started := make(chan error, 1)
	go func() {
		_, err := c.pharos(observer, "", kind, "to-remote", "--reason", "test")
		started <- err
	}()
	node, observer := watch.owner(moment), observer
	if node == observer {
		observer = "city-a"
	}
	time.Sleep(time.Duration(chance.IntN(50)) * time.Millisecond) // in the middle of a change too
	began := time.Now()
	if err := fault.begin(c, node); err != nil {
		c.t.Fatal(err)
	}
	duration := 5*time.Second + time.Duration(chance.IntN(25000))*time.Millisecond
	failed, commands := true, []string{}
	var r planRun
	testkit.Eventually(c.t, func() (err error) {
		if failed && !fault.lasts && time.Since(began) > duration {
			failed = false
			if err := fault.end(c, node); err != nil {
				c.t.Fatal(err)
			}
		}
		if r, err = c.lastRun(observer); err != nil || r.ended() {
			return err
		}
		if command := c.command(observer, r.ID); command != "" && !slices.Contains(commands, command) {
			commands = append(commands, command)
			answer := "yes\n"
			if strings.HasPrefix(command, "pharos plan abort") {
				// An alarm outlasts its cause by a moment, so the run may be making its replicas by now. An
				// abort then asks whether to give them up.
				answer = "no\n"
			}
			go func() { _, _ = c.pharos(observer, answer, strings.Fields(command)[1:]...) }() // it may follow the run for long
		}
		return fmt.Errorf("%s, %s at %q: run %s is %s in step %s: %s", kind, fault.name, moment, r.ID, r.State, r.Step, r.Problem)
	})
	ended := time.Since(began)
	if failed {
		if err := fault.end(c, node); err != nil {
			c.t.Fatal(err)
		}
	}
	for _, s := range r.Steps {
		if s.Step == "protect" && s.Result == "skipped" {
			c.t.Errorf("run %s has ended without its replicas after %q: %s", r.ID, commands, r.Problem)
		}
	}
	if r.State != "rolled back" {
		source = r.To
	}
	testkit.Eventually(c.t, func() error {
		site, err := writes.writable()
		if err == nil && site != source {
			err = fmt.Errorf("%s accepts writes after run %s, expected %s", site, r.ID, source)
		}
		return err
	})
	<-started
	c.t.Logf("%s, %s %s for %s at %q: %s after %s by %q; no writes for %s", kind, node, fault.name, duration.Round(time.Second), moment, r.State, ended.Round(time.Second), commands, writes.longestGap().Round(100*time.Millisecond))
	writes.check()
}

// planRun is the part of a run's record that tests use.
type planRun struct {
	ID       string    `json:"id"`
	State    string    `json:"state"`
	Step     string    `json:"step"`
	Problem  string    `json:"problem"`
	To       string    `json:"to"`
	Blocked  time.Time `json:"blocked"`
	Moved    time.Time `json:"moved"`
	Searched []string  `json:"searched"`
	Question struct {
		Statements []struct{ Object, Site string } `json:"statements"`
	} `json:"question"`
	Outage struct {
		TTL time.Duration `json:"ttl_ns"`
	} `json:"outage"`
	Steps []struct {
		Step   string    `json:"step"`
		Result string    `json:"result"`
		Ended  time.Time `json:"ended"`
	} `json:"steps"`
	Confirmed []struct {
		Losses []struct {
			AtMost time.Duration `json:"at_most_ns"`
		} `json:"losses"`
		At time.Time `json:"at"`
	} `json:"confirmed"`
}

// end returns the time at which a step ended.
func (r planRun) end(step string) (at time.Time) {
	for _, s := range r.Steps {
		if s.Step == step {
			at = s.Ended
		}
	}
	return at
}

func (r planRun) ended() bool {
	return slices.Contains([]string{"done", "partially done", "rolled back", "rejected"}, r.State)
}

// lastRun returns the newest run as a node sees it.
func (c *cluster) lastRun(node string) (r planRun, err error) {
	out, err := c.pharos(node, "", "plan", "status", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &r)
	}
	return r, err
}

// atRemote reports whether the last run has left the services at the remote site.
func (c *cluster) atRemote() bool {
	r, err := c.lastRun(observer)
	return err == nil && (r.To == "remote") == (r.State != "rolled back")
}

var commands = regexp.MustCompile(`pharos (plan (resume|abort)|failover|failback)( [-a-z0-9]+)+`)

// command returns the first command that the alarm about a run suggests, or "" if there is none.
func (c *cluster) command(node, run string) string {
	out, err := c.pharos(node, "", "status", "-o", "json")
	var status struct {
		Summary struct {
			Problems []struct{ Cause, Command string }
		}
	}
	if err != nil || json.Unmarshal([]byte(out), &status) != nil {
		return ""
	}
	for _, p := range status.Summary.Problems {
		if p.Cause != "plan/run/"+run {
			continue
		}
		if strings.HasPrefix(p.Command, "pharos plan status") {
			out, _ := c.pharos(node, "", strings.Fields(p.Command)[1:]...)
			p.Command = commands.FindString(out)
		}
		return strings.TrimSpace(p.Command)
	}
	return ""
}

// logs reads the new lines of all nodes' logs.
type logs struct {
	c     *cluster
	files map[string]*os.File
	text  map[string][]byte
}

func (c *cluster) watchLogs() *logs {
	c.t.Helper()
	l := &logs{c, map[string]*os.File{}, map[string][]byte{}}
	for node := range c.nodes {
		f, err := os.Open(string(c.nodes[node].Log))
		if err == nil {
			_, err = f.Seek(0, io.SeekEnd)
		}
		if err != nil {
			c.t.Fatal(err)
		}
		l.files[node] = f
	}
	return l
}

// owner waits until a run has reached a moment, and returns its owner.
func (l *logs) owner(moment string) string {
	l.c.t.Helper()
	defer func() {
		for _, f := range l.files {
			_ = f.Close()
		}
	}()
	var found string
	err := testkit.Poll{Every: time.Millisecond}.Until(func() error {
		for node, f := range l.files {
			next, err := io.ReadAll(f)
			if err != nil {
				l.c.t.Fatal(err)
			}
			if len(next) == 0 {
				continue
			}
			l.text[node] = append(l.text[node], next...)
			if bytes.Contains(l.text[node], []byte(moment)) {
				found = node
				return nil
			}
		}
		return fmt.Errorf("no run reached %q", moment)
	})
	if err != nil {
		l.c.t.Fatal(err)
	}
	return found
}

// attempt is a write that a server has accepted. It took effect between the two times.
type attempt struct{ begin, end time.Time }

// checker tries a write on every member all the time, with a client on the same host.
type checker struct {
	load // has the accepted rows
	t    *testing.T
	// accepted has the attempts of each site. Each list ends with a refusal.
	accepted map[string][][]attempt
}

func startChecker(t *testing.T, e engineOfPlan, prefix string) *checker {
	c := &checker{t: t, accepted: map[string][][]attempt{}}
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	for _, site := range sites {
		client := e.at(site)(0)
		group.Go(func() {
			defer client.close()
			for i := 0; ctx.Err() == nil; i++ {
				a := attempt{begin: time.Now()}
				err := c.insert(ctx, client, fmt.Sprintf("%s-%s-%d", prefix, site, i))
				a.end = time.Now()
				c.add(site, a, err == nil)
				select {
				case <-ctx.Done():
				case <-time.After(50 * time.Millisecond):
				}
			}
		})
	}
	c.stop = sync.OnceFunc(func() {
		cancel()
		group.Wait()
	})
	t.Cleanup(c.stop)
	return c
}

func (c *checker) add(site string, a attempt, accepted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := c.accepted[site]
	if len(list) == 0 || !accepted && len(list[len(list)-1]) > 0 {
		list = append(list, nil)
	}
	if accepted {
		list[len(list)-1] = append(list[len(list)-1], a)
	}
	c.accepted[site] = list
}

// until returns the time of the last write that a site accepted, or zero.
func (c *checker) until(site string) (at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range slices.Concat(c.accepted[site]...) {
		at = a.end
	}
	return at
}

// writable returns the only site that accepts writes.
func (c *checker) writable() (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var open []string
	for site, list := range c.accepted {
		if len(list[len(list)-1]) > 0 {
			open = append(open, site)
		}
	}
	if len(open) != 1 {
		return "", fmt.Errorf("found the writable servers %q, expected one", open)
	}
	return open[0], nil
}

// check fails the test if a member has accepted a write while another one accepted them all the time. Then it forgets
// all attempts.
func (c *checker) check() {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for site, periods := range c.accepted {
		for _, period := range periods {
			if len(period) == 0 {
				continue
			}
			from, to := period[0].end, period[len(period)-1].begin
			for other, list := range c.accepted {
				i := slices.IndexFunc(slices.Concat(list...), func(a attempt) bool { return a.begin.After(from) && a.end.Before(to) })
				if other != site && i >= 0 {
					c.t.Errorf("%s and %s accepted writes at the same time: %s", site, other, slices.Concat(list...)[i].begin.Format(time.StampMilli))
				}
			}
		}
	}
	for site, list := range c.accepted {
		c.accepted[site] = list[len(list)-1:]
	}
}
