package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	// clientRange has so many networks that none of them reaches the default limit.
	clientRange    = "240.0.0.0/12"
	clientNetworks = 1 << 12
	// turnsPerSecond makes the servers take turns so often that a change of the machine's speed affects
	// all of them alike.
	turnsPerSecond = 10
	outstanding    = 128 // queries; more would overflow the socket buffer of knotd
)

// limitedPeers returns Pharos with the default limit, and then the servers to compare it with.
func limitedPeers(o options) []peer {
	list := []peer{
		{"pharos", pharos},
		{"pharos-off", edited(pharos, "dns:\n", "dns:\n  rate_limit: off\n")},
		{"knotd-rrl", edited(knotd, "template:\n- id: default\n",
			"mod-rrl:\n- id: default\n  rate-limit: 500\n  slip: 2\ntemplate:\n- id: default\n  global-module: mod-rrl/default\n")},
	}
	if o.before != "" {
		list = append(list, peer{"pharos-before", func(o options, dir string, port int, w workload) []string {
			o.pharos = o.before
			return pharos(o, dir, port, w)
		}})
	}
	return list
}

// edited replaces a text in the configuration file of a server, which is its last argument.
func edited(base configure, old, text string) configure {
	return func(o options, dir string, port int, w workload) []string {
		argv := base(o, dir, port, w)
		path := argv[len(argv)-1]
		config := string(must(os.ReadFile(path)))
		if !strings.Contains(config, old) {
			check(fmt.Errorf("%s does not contain %q", path, old))
		}
		write(path, strings.Replace(config, old, text, 1))
		return argv
	}
}

// benchRateLimit prints the CPU time of a query from clients that are neither exempt nor above the limit.
func benchRateLimit(ctx context.Context, o options) {
	enterNamespace(o.cpus[1])
	dir := must(os.MkdirTemp("", "bench-rrl-"))
	defer os.RemoveAll(dir)
	w, closeBalancers := dnsWorkload(dir)
	defer closeBalancers()
	var running []*server
	for _, p := range limitedPeers(o) {
		s, _ := p.start(ctx, o, dir, w)
		defer s.stop()
		check(s.await(ctx, w.steered[0].name+"."+benchZone, dns.TypeA))
		running = append(running, s)
	}
	conn := newBatchConn(must(net.ListenPacket("udp4", ":0")))
	defer conn.Close()
	fmt.Printf("%d rounds of %d s a server and workload; clients in %d networks; medians\n", o.rounds, o.seconds, clientNetworks)
	for _, l := range questionFiles(dir, w) {
		costs := measureInTurns(ctx, o, conn, running, l)
		fmt.Printf("\n%s\n  %-14s %14s   %s\n", l.name, "server", "CPU µs/query", "pharos to it (quartiles)")
		for i, s := range running {
			ratios := slices.Clone(costs[0])
			for round := range ratios {
				ratios[round] /= costs[i][round]
			}
			fmt.Printf("  %-14s %14.3f   %.3f (%.3f to %.3f)\n", s.name, median(costs[i]), median(ratios), percentile(ratios, 25), percentile(ratios, 75))
		}
	}
}

// enterNamespace moves the calling goroutine, for good, to one core and into a new network namespace
// that has the addresses of the clients. Its sockets and programs are there too.
func enterNamespace(core string) {
	runtime.LockOSThread()
	check(unix.Unshare(unix.CLONE_NEWNET))
	for _, args := range []string{"link set lo up", "route add local " + clientRange + " dev lo"} {
		check(exec.Command("ip", strings.Fields(args)...).Run())
	}
	var cores unix.CPUSet
	cores.Set(must(strconv.Atoi(core)))
	check(unix.SchedSetaffinity(0, &cores))
}

// measureInTurns returns the microseconds of a query, by server and round.
func measureInTurns(ctx context.Context, o options, conn *batchConn, running []*server, l load) [][]float64 {
	loads := make([]*clients, len(running))
	for i, s := range running {
		loads[i] = newClients(conn, s, l)
		loads[i].query(time.Second / 2) // warm-up
	}
	costs := make([][]float64, len(running))
	for range o.rounds {
		check(ctx.Err())
		used, answers := make([]time.Duration, len(running)), make([]int, len(running))
		for turn := range o.seconds * turnsPerSecond {
			for n := range running {
				i := (n + turn) % len(running) // not always the same server first
				before := running[i].cpu()
				answers[i] += loads[i].query(time.Second / turnsPerSecond)
				used[i] += running[i].cpu() - before
			}
		}
		for i := range running {
			costs[i] = append(costs[i], float64(used[i].Microseconds())/float64(answers[i]))
		}
	}
	return costs
}

// clients send the questions of a load to a server, from all networks in turn.
type clients struct {
	conn    *batchConn
	server  string
	queries []ipv4.Message
	next    int
}

func newClients(conn *batchConn, s *server, l load) *clients {
	c := &clients{conn: conn, server: s.name}
	for line := range strings.Lines(string(must(os.ReadFile(l.path)))) {
		n := len(c.queries) % clientNetworks
		c.queries = append(c.queries, forgedQuery(strings.Fields(line)[0], netip.AddrFrom4([4]byte{240, byte(n >> 8), byte(n), 1}), s.addr()))
	}
	return c
}

// query keeps the server busy for a time, and returns the number of answers. All must be whole.
func (c *clients) query(d time.Duration) (answered int) {
	end := time.Now().Add(d)
	check(c.conn.SetReadDeadline(end.Add(10 * time.Second)))
	for waiting := 0; ; {
		if time.Now().Before(end) {
			n := min(outstanding-waiting, len(c.queries)-c.next)
			c.conn.send(c.queries[c.next : c.next+n])
			waiting, c.next = waiting+n, (c.next+n)%len(c.queries)
		}
		if waiting == 0 {
			return answered
		}
		answers, err := c.conn.read()
		if err != nil {
			check(fmt.Errorf("%d answers of %s are missing: %w", waiting, c.server, err))
		}
		if slices.ContainsFunc(answers, isTruncated) {
			check(fmt.Errorf("%s has limited a client", c.server))
		}
		waiting, answered = waiting-len(answers), answered+len(answers)
	}
}
