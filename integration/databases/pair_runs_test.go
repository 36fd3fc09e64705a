package databases

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// withApplication returns pairConfig with a service whose health check can keep a run in its step verify.
func withApplication() string {
	return strings.NewReplacer("services: [orders-db]", "services: [orders-db, shop]", "databases:\n", `  shop:
    names: [app.shop.example]
    ttl: 2s
    ttl_floor: 1s
    endpoints: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}, {site: remote, address: 10.2.0.3}]
    check: {http: {url: "http://{address}:8080/"}, interval: 500ms, timeout: 400ms, fall: 2, rise: 2}
    needs: {databases: [orders]}
databases:
`).Replace(pairConfig)
}

// cutVoter drops the packets between the node at city-a and the other nodes. It still reaches all servers.
func (p *pair) cutVoter() (repair func()) {
	const gossip = "meta l4proto { tcp, udp } th dport 7946"
	repairs := []func(){p.drop("city-a", gossip), p.drop("city-b", "ip saddr 10.2.0.1 "+gossip), p.drop("remote", "ip saddr 10.2.0.1 "+gossip)}
	return func() {
		for _, repair := range repairs {
			repair()
		}
	}
}

// testCutVoter kills the owner of a run after it has opened the remote member. The voter at city-a has no
// record of that run, and finds a fenced primary whose replica confirms.
func (p *pair) testCutVoter(kind string) {
	for site, status := range map[string]int{"city-a": http.StatusOK, "city-b": http.StatusOK, "remote": http.StatusServiceUnavailable} {
		p.serveApplication(site, status)
	}
	connect := p.cutVoter()
	time.Sleep(faultTime)
	p.ready("remote", kind)
	began := time.Now()
	var command sync.WaitGroup
	command.Go(func() {
		out, _ := p.pharos("remote", "yes\nyes\n", kind, "to-remote", "--reason", "INC-12") // it ends with its node
		p.t.Log(out)
	})
	testkit.Until(p.t, "remote acknowledges a row", func() bool { return len(p.writes("remote", began)) > 0 })
	opened := time.Now()
	p.nodes["remote"].Kill()
	command.Wait()
	time.Sleep(faultTime)
	if source := p.servers.sql("city-b", "SHOW SLAVE STATUS"); !strings.Contains(source, "10.1.0.1") {
		p.t.Fatalf("found %q, expected that city-b still follows city-a", source)
	}
	if late := p.writes("city-a", opened); len(late) > 0 {
		p.t.Fatalf("city-a has acknowledged %d rows beside remote", len(late))
	}
	connect()
	p.serveApplication("remote", http.StatusOK)
	p.nodes["remote"].Start()
	p.awaitWrites("remote", cities...)
}

// testAbortedProtect loses the source of a failback after a write has passed its fence, and before the run has searched it.
func (p *pair) testAbortedProtect() {
	serveAt := func(status int, sites ...string) {
		for _, site := range sites {
			p.serveApplication(site, status)
		}
	}
	serveAt(http.StatusOK, sites...)
	p.stopClients()
	p.ready("remote", "switchover")
	p.must("remote", "", "switchover", "to-remote", "--reason", "CHG-204")
	p.ready("city-a", "failback")
	serveAt(http.StatusServiceUnavailable, cities...)
	var command sync.WaitGroup
	command.Go(func() {
		out, _ := p.pharos("city-a", "", "failback", "to-remote", "--reason", "CHG-204") // it is aborted
		p.t.Log(out)
	})
	p.awaitStep("verify")
	p.servers.sql("remote", p.servers.passFence)
	start := p.kill("remote")
	serveAt(http.StatusOK, cities...)
	if out, err := p.pharos("city-a", "yes\n", "plan", "abort", p.awaitStep("protect").ID); !strings.Contains(fmt.Sprint(err), "exit status 3") {
		p.t.Fatalf("found %v, expected a run that is partially done:\n%s", err, out)
	}
	command.Wait()
	start()

	p.awaitCritical("at remote has transactions that city-a lacks")
	if copies := strings.Join(p.servers.copies(), " "); strings.Contains(copies, "/remote") {
		p.t.Fatalf("found the copies %s, expected that remote keeps its data", copies)
	}
	const remedy = "pharos databases failover orders --to city-a"
	if out, _ := p.pharos("remote", "", "status", "--verbose"); !strings.Contains(strings.Join(strings.Fields(out), " "), remedy) {
		p.t.Fatalf("found no %q in\n%s", remedy, out)
	}
	rejectLate := func() {}
	if p.servers.name == "mariadb" {
		rejectLate = p.holdRequestForLog("remote", "city-a")
	}
	p.must("city-a", "yes\nyes\n", append(strings.Fields(remedy)[1:], "--reason", "CHG-204: repeated by hand")...)
	rejectLate()
	p.awaitSync()
	p.checkSameRows("city-a")
}

// holdRequestForLog keeps a primary of MariaDB from answering a new replica, unless they use TLS. The replica shows running
// threads meanwhile. release returns when the guards have seen it so.
func (p *pair) holdRequestForLog(replica, primary string) (release func()) {
	const binlogDump = "@ih,24,16 0x0012" // the sequence number 0, and COM_BINLOG_DUMP
	restore := p.drop(primary, "ip saddr 10.1.0."+addresses[replica]+" tcp dport 3306 "+binlogDump)
	return func() {
		testkit.Until(p.t, replica+" has a source", func() bool {
			source, _ := p.servers.try(replica, "SHOW SLAVE STATUS")
			return source != ""
		})
		time.Sleep(3 * replicaset.GuardInterval)
		restore()
	}
}

// awaitStep waits until the last run is in a step.
func (p *pair) awaitStep(step string) (r planRun) {
	p.t.Helper()
	testkit.Eventually(p.t, func() (err error) {
		r, err = p.lastRun(observer)
		if err == nil && r.Step != step {
			err = fmt.Errorf("found %+v, expected the step %s", r, step)
		}
		return err
	})
	return r
}

// testInvalidDatabase has the remains of an interrupted DROP DATABASE, which no statement but that can change.
func (p *pair) testInvalidDatabase() {
	p.servers.sql("city-a", "CREATE DATABASE dropped OWNER shop; UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'dropped'")
	p.switchOver("city-a")
	p.awaitSync()
	failed := time.Now()
	start := p.kill("city-b")
	p.awaitWrites("city-a", cities...)
	start()
	p.awaitSync()
	p.checkFence("city-b", failed)
}

// testPromotedByHand promotes the replica while clients write. Every second round has a busy machine.
func (p *pair) testPromotedByHand() {
	p.keepBusy()
	for round := range tier.Size(2, 30) {
		rest := occupyCores(round % 2 * 2 * runtime.NumCPU())
		began := time.Now()
		p.promoteByHand()
		primary, promotions := p.awaitSync()
		rest()
		p.awaitWrites("city-a", cities...)
		p.checkNoPromotion("city-a", began)
		if primary != "city-a" || promotions > 0 {
			p.t.Fatalf("round %d: found the primary %s after %d promotions, expected city-a after none", round, primary, promotions)
		}
		for _, site := range sites {
			if strings.Contains(p.nodes[site].Log.Text(), "went back") {
				p.t.Fatalf("round %d: the node at %s has taken a member for reverted", round, site)
			}
		}
		p.servers.removeCopies()
	}
}

// promoteByHand promotes the replica at city-b, and waits until Pharos has made it a replica again.
func (p *pair) promoteByHand() {
	p.t.Helper()
	p.servers.sql("city-b", "SELECT pg_promote()")
	testkit.Eventually(p.t, func() error {
		if recovers, err := p.servers.try("city-b", "SELECT pg_is_in_recovery()"); recovers != "t" {
			return fmt.Errorf("city-b is no replica yet: %v", err)
		}
		return nil
	})
}

// testRevertAfterPromotionByHand needs an operator's failover just after the replica was rewound from a
// timeline of its own. The rebuilds that follow must end.
func (p *pair) testRevertAfterPromotionByHand(chosen string) {
	p.promoteByHand()
	p.awaitSync()
	p.servers.removeCopies()
	p.testRevertedPrimary(chosen)
}

// occupyCores runs some endless loops until the result is called.
func occupyCores(loops int) (rest func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for range loops {
		all.Go(func() {
			for ctx.Err() == nil {
			}
		})
	}
	return func() {
		cancel()
		all.Wait()
	}
}

// testLingeringClient has a client that keeps the address which it has once resolved, like Ruby's pg 1.4.
func (p *pair) testLingeringClient() {
	p.members.stop() // it stays at each member too
	stubborn := startLoad(p.t, "stubborn", 1, func(int) client { return p.servers.application(p.network.hosts["edge"], "10.2.0.1") })
	stubborn.more(p.t)
	time.Sleep(faultTime) // until the nodes have listed it
	p.switchOver("city-a")
	warning := "the former primary at city-a still has a client: " + map[string]string{"postgresql": "shop", "mariadb": "app"}[p.servers.name] + " from 10.2.0.4"
	warns := func() bool {
		out, _ := p.pharos("remote", "", "status", "--verbose")
		return strings.Contains(strings.Join(strings.Fields(out), " "), warning)
	}
	testkit.Until(p.t, "the status says: "+warning, warns)
	stubborn.stop()
	testkit.Until(p.t, "the warning ends", func() bool { return !warns() })
	p.awaitSync()
}
