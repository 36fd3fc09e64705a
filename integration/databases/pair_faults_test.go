package databases

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// pairFault is a failure or planned work, with its result.
type pairFault struct {
	name     string
	cause    func(p *pair, primary string) (repair func())
	promotes bool
	// local is true if only the customer at the site of the resulting primary can reach it.
	local           bool
	median, longest time.Duration // gap between the writes of a customer; 0 if there is no limit
}

const (
	// noGap is the longest time between two writes of a customer that is no interruption.
	noGap = 500 * time.Millisecond
	// faultTime is the duration of a fault that must promote nothing: several times failover.after.
	faultTime = 8 * time.Second
)

var pairFaults = []pairFault{
	{"site-dead", (*pair).killSite, true, true, 4 * time.Second, 6 * time.Second},
	{"site-isolated", (*pair).isolate, true, true, 4 * time.Second, 6 * time.Second},
	{"primary-killed", (*pair).kill, true, false, 4 * time.Second, 6 * time.Second},
	{"primary-killed-during-dump", (*pair).killDuringDump, true, false, 4 * time.Second, 6 * time.Second},
	{"primary-frozen", (*pair).freeze, true, false, 4 * time.Second, 6 * time.Second},
	{"replica-dead", func(p *pair, primary string) func() { return p.killSite(otherCity(primary)) }, false, true, 0, 3 * time.Second},
	{"replica-frozen", func(p *pair, primary string) func() { return p.freeze(otherCity(primary)) }, false, false, 0, 3 * time.Second},
	{"replica-frozen-no-connections", (*pair).freezeWithoutConnections, false, false, 0, 0},
	{"dwdm-cut", (*pair).cutCities, false, true, 0, 3 * time.Second},
	{"nodes-killed", (*pair).killNodes, false, false, 0, noGap},
	{"remote-cut-off", func(p *pair, _ string) func() { return p.isolate("remote") }, false, false, 0, noGap},
	{"switchover", (*pair).switchOver, true, false, 2500 * time.Millisecond, 0},
	{"drain", (*pair).drain, true, false, 2500 * time.Millisecond, 0},
}

// test causes and repairs the fault. A benchmark does so three times, and limits the gaps.
func (f pairFault) test(p *pair) {
	var gaps []time.Duration
	for range tier.Size(1, 1, 3) {
		gaps = append(gaps, f.round(p).Round(10*time.Millisecond))
	}
	p.t.Logf("longest gap between writes: median %v of %v", median(gaps), gaps)
	if f.median > 0 {
		limit(p.t, "median gap", median(gaps), f.median)
	}
	if f.longest > 0 {
		limit(p.t, "longest gap", slices.Max(gaps), f.longest)
	}
}

// round returns the longest gap of the customers, from the fault until its repair.
func (f pairFault) round(p *pair) (gap time.Duration) {
	before, _ := p.awaitSync()
	after, customers := before, cities
	if f.promotes {
		after = otherCity(before)
	}
	if f.local {
		customers = []string{after}
	}
	p.awaitWrites(before, cities...)
	for _, c := range p.customers {
		c.longestGap()
	}
	began := time.Now()
	repair := f.cause(p, before)
	if !f.promotes {
		time.Sleep(faultTime)
	}
	p.awaitWrites(after, customers...)
	for _, site := range customers {
		gap = max(gap, p.customers[site].longestGap())
	}
	repair()
	p.awaitWrites(after, cities...)
	if primary, _ := p.awaitSync(); primary != after {
		p.t.Fatalf("found the primary at %s after the repair, expected %s", primary, after)
	}
	if f.promotes {
		p.checkFence(before, began)
	} else {
		p.checkNoPromotion(before, began)
	}
	p.must(after, "", "databases", "orders")
	p.servers.removeCopies()
	return gap
}

// signalServer sends a signal to all processes of the server on the host of a site, and returns their IDs.
func (p *pair) signalServer(site string, signal syscall.Signal) (pids []int) {
	p.t.Helper()
	network, err := os.Readlink(p.network.hosts[site].Path())
	if !strings.HasPrefix(network, "net:") {
		p.t.Fatalf("found the network %q of %s, %v", network, site, err)
	}
	for known := -1; known < len(pids); { // the server may just have started a process
		known = len(pids)
		all, _ := filepath.Glob("/proc/[0-9]*")
		for _, dir := range all {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			if own, _ := os.Readlink(dir + "/ns/net"); own != network || slices.Contains(pids, pid) {
				continue
			}
			if name, _ := os.ReadFile(dir + "/comm"); string(name) == "postgres\n" || string(name) == "mariadbd\n" {
				_ = syscall.Kill(pid, signal) // it may have ended
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// kill kills the server at a site.
func (p *pair) kill(site string) (repair func()) {
	pids := p.signalServer(site, syscall.SIGKILL)
	return func() {
		for _, pid := range pids {
			testkit.Eventually(p.t, testkit.Gone(pid))
		}
		p.servers.start(site)
	}
}

// freeze stops the server at a site. Its host still accepts connections.
func (p *pair) freeze(site string) (repair func()) {
	p.signalServer(site, syscall.SIGSTOP)
	repair = func() { p.signalServer(site, syscall.SIGCONT) }
	p.t.Cleanup(repair) // a stopped process does not notice the end of its server
	return repair
}

// freezeWithoutConnections freezes the replica while the primary refuses new sessions to Pharos. The primary must run alone.
func (p *pair) freezeWithoutConnections(primary string) (repair func()) {
	refuse, admit := "ALTER ROLE pharos_admin CONNECTION LIMIT 1", "ALTER ROLE pharos_admin CONNECTION LIMIT -1"
	if p.servers.name == "mariadb" {
		refuse, admit = "ALTER USER pharos_admin WITH MAX_USER_CONNECTIONS -1", "ALTER USER pharos_admin WITH MAX_USER_CONNECTIONS 0"
	}
	p.servers.sql(primary, refuse)
	thaw := p.freeze(otherCity(primary))
	return func() {
		p.servers.sql(primary, admit)
		thaw()
	}
}

func (p *pair) isolate(site string) (repair func()) {
	_ = p.link(site, p.network.unplug)
	return func() { _ = p.link(site, p.network.plug) }
}

// killSite kills the server and the node of a site, without a reset of their connections. The server returns first, so
// that its clients get the chance to write to it before Pharos can fence it.
func (p *pair) killSite(site string) (repair func()) {
	connect, start := p.isolate(site), p.kill(site)
	p.nodes[site].Kill()
	return func() {
		start()
		connect()
		p.nodes[site].Start()
	}
}

func (p *pair) killNodes(string) (repair func()) {
	for _, node := range p.nodes {
		node.Kill()
	}
	return p.startNodes
}

// drop makes the host of a site drop the packets from other hosts that match an expression of nftables.
func (p *pair) drop(site, match string) (repair func()) {
	nft := func(commands string) {
		if _, err := p.network.hosts[site].Run(p.t.Context(), "nft", commands); err != nil {
			p.t.Fatal(err)
		}
	}
	nft("add table ip faults; add chain ip faults in { type filter hook input priority 0; }; add rule ip faults in iifname != lo " + match + " drop")
	return func() { nft("delete table ip faults") }
}

// cutCities drops all packets between the cities. Both still reach the remote site.
func (p *pair) cutCities(string) (repair func()) {
	from := func(site string) string {
		return fmt.Sprintf("ip saddr { 10.1.0.%[1]s, 10.2.0.%[1]s }", addresses[site])
	}
	a, b := p.drop("city-a", from("city-b")), p.drop("city-b", from("city-a"))
	return func() {
		a()
		b()
	}
}

func (p *pair) switchOver(primary string) (repair func()) {
	to := otherCity(primary)
	out := p.must(to, "", "databases", "switchover", "orders", "--to", to, "--reason", "CHG-310")
	for _, want := range []string{"orders: now at " + to, "Data loss: none"} {
		if !strings.Contains(out, want) {
			p.t.Errorf("found no %q", want)
		}
	}
	return func() {}
}

func (p *pair) drain(primary string) (repair func()) {
	p.must(primary, "", "drain", "site/"+primary, "--reason", "CHG-311")
	return func() { p.must(primary, "", "undrain", "site/"+primary, "--reason", "CHG-311") }
}

// testStaleReplica loses a primary that runs alone. Only an operator may promote the replica, and is told the loss.
func (p *pair) testStaleReplica() {
	primary, _ := p.awaitSync()
	replica := otherCity(primary)
	p.awaitWrites(primary, cities...)
	began := time.Now()
	connect := p.isolate(replica)
	for range 20 {
		p.awaitWrites(primary, primary)
	}
	restore := p.killSite(primary)
	connect()
	command := p.awaitCommand(replica, "pharos databases failover orders --to "+replica)
	time.Sleep(faultTime)
	p.checkNoPromotion(primary, began)
	alarm, err := p.status(replica)
	if err != nil {
		p.t.Fatal(err)
	}
	p.stopClients()
	before := p.loads
	if p.members.missing(p.servers.rows(replica)) == nil {
		p.t.Fatalf("%s has all rows, expected that it is stale", replica)
	}

	p.startClients("second")
	out, _ := p.pharos(replica, "yes\nyes\n", command[1:]...) // it is partially done without the primary's site
	p.t.Log(out)
	if !strings.Contains(out, "orders: now at "+replica) {
		p.t.Fatalf("expected that %q promotes %s", command, replica)
	}
	p.awaitWrites(replica, replica)
	for _, l := range before {
		p.checkLoss(l, replica, "the alarm", alarm.Failover.CompleteTo)
		p.checkLoss(l, replica, "the run", p.confirmedLoss(replica).Since)
	}
	if p.servers.name == "postgresql" {
		// It ran alone, and still does after a restart. So the runbook keeps clients away until it is fenced.
		// The customers continue, but none may still have the former answer, or be connecting to that address.
		p.members.stop()
		const ttl = time.Second
		time.Sleep(ttl + insertTimeout)
	}
	restore()
	testkit.Eventually(p.t, func() error { // the operator's decision stands
		s, err := p.status(replica)
		if err == nil && (string(s.Failover.Primary) != replica || !s.OK()) {
			err = fmt.Errorf("found %+v, expected that all members follow %s", s, replica)
		}
		return err
	})
	p.awaitSync()
	p.checkFence(primary, began)
}

// testPlan leaves the metro from the second member of the pair, and returns. The pair then fails over again.
func (p *pair) testPlan() {
	p.switchOver("city-a")
	p.ready("remote", "switchover")
	p.must("remote", "", "switchover", "to-remote", "--reason", "CHG-204")
	p.awaitWrites("remote", cities...)
	p.ready("city-a", "failback")
	p.must("city-a", "", "failback", "to-remote", "--reason", "CHG-204")
	primary, _ := p.awaitSync()
	repair := p.kill(primary)
	p.awaitWrites(otherCity(primary), cities...)
	repair()
	p.awaitSync()
}

// awaitCommand returns the words of the command of a problem, which must begin with a text.
func (p *pair) awaitCommand(node, prefix string) (command []string) {
	p.t.Helper()
	testkit.Eventually(p.t, func() error {
		out, err := p.pharos(node, "", "status", "-o", "json")
		var status struct {
			Summary struct{ Problems []struct{ Command string } }
		}
		_ = json.Unmarshal([]byte(out), &status)
		for _, problem := range status.Summary.Problems {
			if strings.HasPrefix(problem.Command, prefix) {
				command = strings.Fields(strings.Replace(problem.Command, `"…"`, "INC-12", 1))
				return nil
			}
		}
		return fmt.Errorf("found the problems %q, %v, expected one with %q", status.Summary.Problems, err, prefix)
	})
	return command
}

// confirmedLoss returns the loss that the operator has confirmed for the last run.
func (p *pair) confirmedLoss(node string) policy.Loss {
	p.t.Helper()
	var run struct {
		Confirmed []struct{ Losses []policy.Loss }
	}
	out, _ := p.pharos(node, "", "plan", "status", "-o", "json")
	if err := json.Unmarshal([]byte(out), &run); err != nil || len(run.Confirmed) == 0 || len(run.Confirmed[0].Losses) == 0 {
		p.t.Fatalf("%v, expected a confirmed loss in\n%s", err, out)
	}
	return run.Confirmed[0].Losses[0]
}

// checkLoss fails the test if the member at a site lacks a row that was acknowledged before the time in a statement.
func (p *pair) checkLoss(l *load, site, statement string, since time.Time) {
	p.t.Helper()
	lost, _ := l.lost(p.servers.rows(site))
	if i := slices.IndexFunc(l.rows, func(r row) bool { return r.at.Before(since) && slices.Contains(lost, r.name) }); i >= 0 {
		p.t.Errorf("%s states the loss of all changes since %v, but %s lacks a row of %v", statement, since, site, l.rows[i].at)
	}
}

// The steps of the procedures, as in the log of an owner.
var (
	claimSteps   = []string{"lock the member", "commit the claim", "promote the member", "stop waiting", "open the primary"}
	rejoinSteps  = []string{"prove that the primary runs alone", "fence the member"}
	releaseSteps = []string{"lock the replica", "prepare the replica", "make the primary wait", "wait for the replica", "free the register"}
)

// testFailures kills the primary several times. Each time, the owner is killed or frozen at another step, from
// that of the seed on, and stays so until another owner has done its work. 24 failures have all kinds.
func (p *pair) testFailures() {
	p.keepBusy()
	steps, first := slices.Concat(claimSteps, rejoinSteps, releaseSteps), tier.Seed(p.t)
	for i := range tier.Size(2, 4, 24) {
		n := first + i
		step, fault := steps[n%len(steps)], ownerFaults[(n+n/len(steps))%2]
		primary, _ := p.awaitSync()
		p.awaitWrites(primary, cities...)
		p.customers[primary].longestGap()
		began := time.Now()
		p.failWithOwner(primary, step, fault)
		if now, _ := p.awaitSync(); now == primary {
			p.t.Fatalf("found the primary at %s again", now)
		}
		p.checkFence(primary, began)
		p.t.Logf("%s killed, owner %s at %q: gap of %v, in sync after %v", primary, fault.name, step,
			p.customers[primary].longestGap().Round(100*time.Millisecond), time.Since(began).Round(time.Second))
		p.servers.removeCopies()
	}
}

// failWithOwner kills the primary and starts it again, while the owner fails at a step.
func (p *pair) failWithOwner(primary, step string, fault ownerFault) {
	failOwner := func(logs *logs, until func(observer string)) {
		node := logs.owner("step=" + strconv.Quote(step))
		if err := fault.begin(p.cluster, node); err != nil {
			p.t.Fatal(err)
		}
		until(sites[(slices.Index(sites, node)+1)%len(sites)])
		if err := fault.end(p.cluster, node); err != nil {
			p.t.Fatal(err)
		}
	}
	promoted := func(string) { p.awaitWrites(otherCity(primary), cities...) }
	if slices.Contains(claimSteps, step) {
		logs := p.watchLogs()
		start := p.kill(primary)
		failOwner(logs, promoted)
		start()
		return
	}
	start := p.kill(primary)
	promoted("")
	logs := p.watchLogs()
	start()
	failOwner(logs, func(observer string) {
		testkit.Eventually(p.t, func() error {
			s, err := p.status(observer)
			// The failed owner is a voter, so too few are left for another failure.
			other := func(o failover.Obstacle) bool { return o.Reason != failover.FewVoters }
			if err == nil && slices.ContainsFunc(s.Failover.Obstacles, other) {
				err = fmt.Errorf("found %+v, expected that another owner frees the register", s.Failover)
			}
			return err
		})
	})
}

// testPacketLoss loses 5 % of the packets on all links, while the primary is busy.
func (p *pair) testPacketLoss() {
	p.keepBusy()
	primary, promotions := p.awaitSync()
	began := time.Now()
	var repairs []func()
	for _, site := range sites {
		repairs = append(repairs, p.drop(site, "numgen random mod 100 < 5"))
	}
	time.Sleep(tier.Size(30*time.Second, time.Minute, 20*time.Minute))
	for _, repair := range repairs {
		repair()
	}
	p.checkNoPromotion(primary, began)
	if _, now := p.awaitSync(); now != promotions {
		p.t.Errorf("found %d promotions, expected none", now-promotions)
	}
	p.t.Logf("longest gap between writes at %s: %v", primary, p.customers[primary].longestGap())
}
