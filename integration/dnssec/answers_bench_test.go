package dnssec

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// cpuTime returns the CPU time of a process and its children, which are running.
func cpuTime(pid string) (sum time.Duration) {
	threads, _ := filepath.Glob("/proc/" + pid + "/task/*")
	for _, thread := range threads {
		var ran time.Duration
		stat, _ := os.ReadFile(thread + "/schedstat") // a thread may have ended
		_, _ = fmt.Sscan(string(stat), &ran)
		sum += ran
	}
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		if status, _ := os.ReadFile(process + "/status"); strings.Contains(string(status), "\nPPid:\t"+pid+"\n") {
			sum += cpuTime(filepath.Base(process))
		}
	}
	return sum
}

// cpuPerQuery sends the queries of a file with the DO bit for a second, as fast as they are answered.
func cpuPerQuery(n *Network, address string, pid int, file string) time.Duration {
	before := cpuTime(strconv.Itoa(pid))
	out := n.MustRun("dnsperf", "-s", address, "-d", file, "-D", "-l", "1", "-q", "64")
	spent := cpuTime(strconv.Itoa(pid)) - before
	answers, err := strconv.Atoi(regexp.MustCompile(`Queries completed: +(\d+)`).FindStringSubmatch(out)[1])
	n.must(err)
	return spent / time.Duration(answers)
}

// lines returns a line for each number below count, in a scattered order.
func lines(count int, format string) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, format+"\n", i*7919%count)
	}
	return b.String()
}

// TestBenchSignedQueries prints the CPU time of a query with the DO bit. Knot and NSD have the
// steered names as static records, in a zone that dnssec-signzone has signed with the same key.
func TestBenchSignedQueries(t *testing.T) {
	tier.Bench(t)
	const static, steered, rounds = 10_000, 100, 5
	n := NewNetwork(t)
	key := n.NewKey("ECDSAP256SHA256")
	zone := ZoneFile(1, lines(static, "host%d A 192.0.2.1"))
	n.Write(map[string]string{
		"shop.zone": zone, "peers.zone": zone + lines(steered, "www%d A 203.0.113.10"),
		"positive": lines(static, "host%d."+Zone+" A"), "steered": lines(steered, "www%d."+Zone+" A"),
		"NODATA": lines(static, "host%d."+Zone+" AAAA"), "NXDOMAIN": lines(static, "host%dx."+Zone+" A"),
	})
	n.MustRun("dnssec-signzone", "-q", "-S", "-z", "-o", Zone, "-f", "peers.signed", "peers.zone")
	cluster := n.StartCluster(signedZone(key) + "services:\n" +
		lines(steered, "  www%d: {names: [www%[1]d."+Zone+"], endpoints: [{site: city-a, address: 203.0.113.10}]}"))
	knot := n.StartServer(Knot, "10.0.6.1", fmt.Sprintf("zone:\n  - domain: %s\n    file: %s/peers.signed\n", Zone, n.Dir))
	nsd := n.StartServer(NSD, "10.0.6.2", fmt.Sprintf("server:\n  minimal-responses: yes\nzone:\n  name: %s\n  zonefile: %s/peers.signed\n", Zone, n.Dir))
	addresses := []string{NodeA, knot.Address, nsd.Address}
	pids := []int{cluster.Nodes[0].Process().PID, knot.Process.PID, nsd.Process.PID}
	for _, address := range addresses {
		testkit.Eventually(t, n.Answers(address, "www0."+Zone, "203.0.113.10"))
	}
	for _, kind := range []string{"positive", "steered", "NODATA", "NXDOMAIN"} {
		var times [3][]time.Duration
		for range rounds {
			for i := range times {
				times[i] = append(times[i], cpuPerQuery(n, addresses[i], pids[i], kind))
			}
		}
		median := func(i int) time.Duration { return slices.Sorted(slices.Values(times[i]))[rounds/2] }
		t.Logf("%-8s  Pharos %v, Knot %v, NSD %v: %.2f × the better peer",
			kind, median(0), median(1), median(2), float64(median(0))/float64(min(median(1), median(2))))
	}
}

// TestBenchQueriesBesideABaseline prints the CPU time of a query in a zone with an override and a TXT
// value, relative to the program in PHAROS_BASELINE without them. The default is this program.
func TestBenchQueriesBesideABaseline(t *testing.T) {
	tier.Bench(t)
	const static, steered, rounds = 10_000, 100, 15
	n := NewNetwork(t)
	key := n.NewKey("ECDSAP256SHA256")
	n.MustRun("sh", "-ec", "umask 077\n"+guide(n, "tsig-keygen"))
	config := "sites: {a: {metro: a}}\nnodes: {a1: {site: a}}\nservices:\n" +
		lines(steered, "  www%d: {names: [www%[1]d."+Zone+"], endpoints: [{site: a, address: 203.0.113.10}]}") +
		signedZone(key) + "  rate_limit: off\n  threads: 1\n"
	n.Write(map[string]string{
		"shop.zone": ZoneFile(1, lines(static, "host%d A 192.0.2.1")), "baseline.yaml": config,
		"pharos.yaml": config + strings.TrimPrefix(guide(n, "updates:"), "dns:\n"),
		"positive":    lines(static, "host%d."+Zone+" A"), "steered": lines(steered, "www%d."+Zone+" A"),
		"NODATA": lines(static, "host%d."+Zone+" AAAA"), "NXDOMAIN": lines(static, "host%dx."+Zone+" A"),
	})
	edited := testkit.NewNode(t, n.Host(NodeA), n.Dir, "a1")
	t.Setenv("PHAROS", cmp.Or(os.Getenv("PHAROS_BASELINE"), testkit.Program(t)))
	baseline := testkit.NewNode(t, n.Host(NodeB), n.Dir, "a1")
	baseline.Config, baseline.DataDir = filepath.Join(n.Dir, "baseline.yaml"), filepath.Join(n.Dir, "baseline")
	edited.Start()
	baseline.Start()
	_, err := edited.Run("override", "set", "host7."+Zone, "192.0.2.9", "--reason", "test")
	n.must(err)
	n.MustRun("sh", "-ec", strings.NewReplacer("KEY_FILE", "acme-remote.key", "NODE", NodeA).Replace(guide(n, "nsupdate -k")))
	for _, kind := range []string{"positive", "steered", "NODATA", "NXDOMAIN"} {
		var ratios []float64
		for range rounds { // in the order ABBA, so that a drift of the machine cancels out
			own := cpuPerQuery(n, NodeA, edited.Process().PID, kind)
			other := cpuPerQuery(n, NodeB, baseline.Process().PID, kind) + cpuPerQuery(n, NodeB, baseline.Process().PID, kind)
			own += cpuPerQuery(n, NodeA, edited.Process().PID, kind)
			ratios = append(ratios, float64(own)/float64(other))
		}
		slices.Sort(ratios)
		t.Logf("%-8s  %.3f × the baseline; quartiles %.3f and %.3f", kind, ratios[rounds/2], ratios[rounds/4], ratios[rounds*3/4])
	}
}
