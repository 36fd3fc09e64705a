package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
)

const (
	viewers        = 50
	viewedServices = 1000
	viewedChecks   = 20 // different health checks
	flapping       = 5  // services that fail in turn; each has its own health check
	viewerToken    = "0123456789abcdefghijklmnopqrstuvwxyz"
)

// viewed is a demo whose node edge-b moves one service to another site each second.
type viewed struct {
	*session
	testkit.Demo
	ctx   context.Context
	o     options
	pid   int
	move  func(n int) // causes move number n
	moves int
}

// benchViewers compares the processor time of a node, and the time of its DNS answers, with and
// without viewers of its dashboard.
func benchViewers(ctx context.Context, o options) {
	inSession(func(s *session) {
		v := startViewed(ctx, o, s, flapping)
		v.move = v.failInTurn()
		v.awaitServices()
		before := v.automaticMoves()
		v.compare("an automatic failover and a return")
		fmt.Printf("%d failures caused %d failovers and returns\n", v.moves, v.automaticMoves()-before)
	})
	inSession(func(s *session) {
		v := startViewed(ctx, o, s, 0)
		v.move = v.override
		v.awaitServices()
		v.compare("an override")
	})
}

// startViewed starts the demo with many services. The checks of the first ones go to port 18081.
func startViewed(ctx context.Context, o options, s *session, own int) *viewed {
	v := &viewed{session: s, ctx: ctx, o: o, Demo: testkit.StartDemo(s, s.Host, o.pharos)}
	must(s.Run(ctx, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=edge-b",
		"-keyout", filepath.Join(v.Dir, "tls.key"), "-out", filepath.Join(v.Dir, "tls.crt")))
	config := testkit.WithServices(string(must(os.ReadFile(filepath.Join(v.Dir, "pharos.yaml")))), viewedServices-1, viewedChecks-own)
	for i := range own {
		config = strings.Replace(config, ":18080/healthz?", fmt.Sprintf(":18081/%d?", i), 1)
	}
	config += "\napi: {listen: [\"{address}:8443\"], tls: {cert_file: tls.crt, key_file: tls.key}, tokens_file: tokens}\n"
	testkit.WriteFiles(s, v.Dir, map[string]string{"pharos.yaml": config, "tokens": viewerToken + " read wall\n"})
	return v
}

// awaitServices reloads all nodes, and waits until all services are in city-a.
func (v *viewed) awaitServices() {
	for _, node := range []string{"edge-a", "edge-b", "edge-r"} {
		must(v.Run(v.ctx, v.o.pharos, "reload", "--data-dir", v.Dir, "--node", node))
	}
	testkit.Until(v, "all services are in city-a", func() bool { return v.status().Summary.Sites[0].Answers == viewedServices })
	v.pid = v.status().Node.PID
}

// request calls the API of edge-b. The arguments are those of curl.
func (v *viewed) request(args ...string) string {
	socket := testkit.Socket(filepath.Join(v.Dir, "edge-b"))
	return must(v.Run(v.ctx, "curl", append([]string{"--silent", "--fail", "--unix-socket", socket}, args...)...))
}

func (v *viewed) status() (status api.Status) {
	check(json.Unmarshal([]byte(v.request("http://node/v1/status")), &status))
	return status
}

// automaticMoves returns the number of failovers and returns of all services so far.
func (v *viewed) automaticMoves() (n int) {
	for _, s := range v.status().Decision.Services {
		n += int(s.Move)
	}
	return n
}

// failInTurn returns a function that breaks the next service in city-a and repairs an earlier one.
// One call per second causes one automatic failover and one return per second.
func (v *viewed) failInTurn() func(n int) {
	var broken [flapping]atomic.Bool
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		service, err := strconv.Atoi(r.URL.Path[1:])
		if err != nil || broken[service].Load() && fmt.Sprint(r.Context().Value(http.LocalAddrContextKey)) == "127.0.1.1:18081" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}
	listener := must(v.Listen("tcp", ":18081"))
	go func() { _ = server.Serve(listener) }()
	v.Cleanup(func() { _ = server.Close() })
	return func(n int) {
		broken[n%flapping].Store(true)
		broken[(n+flapping-2)%flapping].Store(false) // two seconds exceed its fall, three its rise
	}
}

// override gives order number n. The orders send 50 services to city-b in turn, then to city-a, and so on.
func (v *viewed) override(n int) {
	service, site := n%50, []string{"city-b", "city-a"}[n/50%2]
	order := fmt.Sprintf(`{"kind":"override","key":"service/s%d","override":{"site":%q},"reason":"test"}`, service, site)
	v.request("--json", order, "http://node/v1/orders")
}

// compare prints the costs without and with viewers.
func (v *viewed) compare(eachSecond string) {
	var without, with viewerCosts
	for range v.o.rounds {
		v.measure(&without)
		leave := v.openStreams()
		v.measure(&with)
		leave()
	}
	fmt.Printf("%s each second\n  without viewers: %v\n  with %d viewers: %v\n", eachSecond, without, viewers, with)
}

// openStreams opens event streams of edge-b, each with its own connection, and waits for their first
// messages. The result closes them.
func (v *viewed) openStreams() func() {
	dir := testkit.ShortDir(v)
	// The viewers have the lowest priority, because in practice they run on other machines.
	cmd := exec.Command("nice", "-n", "19", "curl", "--silent", "--fail", "--no-progress-meter", "--no-buffer", "--parallel", "--parallel-immediate",
		"--parallel-max", strconv.Itoa(viewers), "--output", filepath.Join(dir, "#1"), "--insecure", "--header", "Authorization: Bearer "+viewerToken,
		fmt.Sprintf("https://127.0.0.2:8443/live?since=%d&tab=[1-%d]", time.Now().UnixMilli(), viewers))
	curl := testkit.Start(v, v.Host, cmd, testkit.NewLog(v, "curl"))
	testkit.Until(v, "all streams have a message", func() bool { return len(must(os.ReadDir(dir))) == viewers })
	return func() {
		if !curl.Running() {
			check(errors.Join(errors.New("the streams ended early"), curl.How()))
		}
		check(curl.Kill())
	}
}

// viewerCosts has one value for each round.
type viewerCosts struct {
	cpu, cpuWithDNS []float64 // percent of a processor
	p99             []float64 // of DNS answers, in milliseconds
}

func (c viewerCosts) String() string {
	spread := func(v []float64) string {
		return fmt.Sprintf("%.2f (%.2f to %.2f)", median(v), slices.Min(v), slices.Max(v))
	}
	return fmt.Sprintf("%s %% of a processor; with DNS queries %s %%, p99 %s ms", spread(c.cpu), spread(c.cpuWithDNS), spread(c.p99))
}

// measure adds one round: first without DNS queries, then with up to 1,000 per second.
func (v *viewed) measure(c *viewerCosts) {
	c.cpu = append(c.cpu, v.cpuShare(func() {}))

	conn := must(v.Dial(v.ctx, "udp", "127.0.0.2:5300"))
	defer conn.Close()
	client, query := dns.Client{Timeout: time.Minute}, new(dns.Msg).SetQuestion("www.shop.example.", dns.TypeA)
	var times []float64
	c.cpuWithDNS = append(c.cpuWithDNS, v.cpuShare(func() {
		_, took, err := client.ExchangeWithConn(query, &dns.Conn{Conn: conn})
		check(err)
		times = append(times, 1000*took.Seconds())
	}))
	c.p99 = append(c.p99, percentile(times, 99))
}

// cpuShare moves services, calls f each millisecond, and returns the node's processor time in percent.
func (v *viewed) cpuShare(f func()) float64 {
	start, used := time.Now(), cpuTime(v.pid)
	for range v.o.seconds {
		end := time.Now().Add(time.Second)
		v.move(v.moves)
		v.moves++
		for f(); time.Now().Before(end); f() {
			time.Sleep(time.Millisecond)
		}
	}
	return 100 * float64(cpuTime(v.pid)-used) / float64(time.Since(start))
}
