package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/replication"
)

const besideRate = 5000 // queries a second

const besideConfig = `cluster: {keys_file: gossip.keys}
sites: {a: {metro: a}}
nodes:
  first: {site: a, address: 127.0.0.1, port: %d, public_key: %q}
  second: {site: a, address: 127.0.0.1, port: %d, public_key: %q, roles: [replicate]}
dns: {listen: ["127.0.0.1:%d"], zones: [{name: %s, file: %s}]}
encryption: {key_file: recovery.key}
stores: {vault: {node: second, dir: %s}}
datasets: {all: {from: {node: second, path: %s}, to: vault, incremental: daily}}
`

// perfSum sums up several runs of dnsperf.
type perfSum struct {
	lost      int
	seconds   float64
	latencies []float64
}

func (a perfSum) String() string {
	return fmt.Sprintf("%5.0f s, %4.0f answers/s, %d lost, p99 %.0f µs, worst %.1f ms", a.seconds,
		float64(len(a.latencies))/a.seconds, a.lost, 1e6*percentile(a.latencies, 99), 1e3*percentile(a.latencies, 100))
}

// benchBeside compares the answers of a node on an idle host with those during the first backup of a second node.
func benchBeside(ctx context.Context, o options) {
	check(os.Setenv("PHAROS", o.pharos))
	dir := must(os.MkdirTemp(o.dir, "pharos-bench-"))
	defer func() { _ = os.RemoveAll(dir) }()
	w, closeBalancers := dnsWorkload(dir)
	closeBalancers()
	questions := questionFiles(dir, w)[0]
	check(os.Mkdir(dir+"/source", 0o755))
	content := make([]byte, o.size)
	for i := 0; i < o.objects && ctx.Err() == nil; i++ {
		must(rand.Read(content))
		check(os.WriteFile(fmt.Sprintf("%s/source/%07d", dir, i), content, 0o644))
	}
	fmt.Printf("%d queries a second; backup of %d files of %d bytes in one folder\n", besideRate, o.objects, o.size)
	var ratios []float64
	lost := 0
	for range o.rounds {
		inSession(func(s *session) {
			idle, busy := besideOnce(ctx, o, s, dir, w.zones[0], questions)
			fmt.Printf("idle   %s\nbackup %s\n", idle, busy)
			ratios, lost = append(ratios, percentile(busy.latencies, 99)/percentile(idle.latencies, 99)), lost+busy.lost
		})
	}
	fmt.Printf("%d lost (goal: 0); p99 is %.2f times that of the idle host (goal: at most 2)\n", lost, median(ratios))
}

// besideOnce measures one round. The nodes use all cores, and the loopback interface of the caller.
func besideOnce(ctx context.Context, o options, s *session, data string, zone zoneFile, questions load) (idle, busy perfSum) {
	dir, target := testkit.ShortDir(s), &server{name: "pharos", port: int(testkit.FreePort(s))}
	first, second := testkit.NewNode(s, nil, dir, "first"), testkit.NewNode(s, nil, dir, "second")
	second.Wrapper = priorityOfUnit(s)
	testkit.WriteFiles(s, dir, map[string]string{
		"gossip.keys": testkit.NewGossipKey(), "recovery.key": testkit.NewRecoveryKey(),
		"pharos.yaml": fmt.Sprintf(besideConfig, testkit.FreePort(s), first.NewKey(), testkit.FreePort(s), second.NewKey(),
			target.port, zone.name, zone.path, must(os.MkdirTemp(data, "vault")), filepath.Join(data, "source")),
	})
	ask := func(sum *perfSum) {
		// With the usual 200 open queries, a stall would pause the load instead of losing queries.
		got := dnsperf(ctx, o, target, questions, "-l", strconv.Itoa(o.seconds), "-Q", strconv.Itoa(besideRate), "-q", "20000", "-v")
		sum.lost, sum.seconds, sum.latencies = sum.lost+got.lost, sum.seconds+got.seconds, append(sum.latencies, got.latencies...)
	}
	syscall.Sync()
	first.Start()
	ask(new(perfSum)) // warm-up
	for range 5 {
		ask(&idle)
	}
	second.Start()
	client := api.NewSocketClient(testkit.Socket(second.DataDir))
	defer client.Close()
	for {
		ask(&busy)
		switch backup := must(client.Replication(ctx))[0]; {
		case !backup.CompleteTo.IsZero():
			return idle, busy
		case backup.Condition == replication.Failing, backup.Condition == replication.Blocked, busy.seconds > time.Hour.Seconds():
			check(fmt.Errorf("the backup is %s: %s", backup.Condition, backup.Reason))
		}
	}
}

// priorityOfUnit returns a command that runs a program with the priorities of pharos-replicate.service.
// It sets no weights and no memory limit, which need control groups.
func priorityOfUnit(s *session) []string {
	unit := string(must(os.ReadFile(testkit.Path(s, "deploy/drop-ins/pharos-replicate/10-second-node.conf"))))
	value := func(name string) string {
		m := regexp.MustCompile(`(?m)^` + name + `=(.+)`).FindStringSubmatch(unit)
		if m == nil {
			s.Fatalf("found no %s in the second unit", name)
		}
		return m[1]
	}
	return []string{
		"nice", "-n", value("Nice"), "chrt", "--" + value("CPUSchedulingPolicy"), "0",
		"ionice", "-c", value("IOSchedulingClass"), "-n", value("IOSchedulingPriority"),
	}
}
