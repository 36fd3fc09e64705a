package cloud

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestCPUPerQuery asks one node in turn for a name with a host, and for one with as many fixed addresses.
func TestCPUPerQuery(t *testing.T) {
	tier.Bench(t)
	w := newWorld(t)
	w.addAddresses("198.18.0.1", "198.18.0.2", "198.18.1.1", "198.18.1.2")
	w.must(w.publish("198.18.0.1", "198.18.0.2"))
	w.startNodes("metro: city", `    endpoints: [{site: cloud, host: lb.elb.example}]
  same: {names: [host.shop.example.], check: {tcp: {port: 80}}, endpoints: [{site: cloud, host: lb.elb.example}]}
  fixed: {names: [addr.shop.example.], check: {tcp: {port: 80}}, endpoints: [{site: cloud, addresses: [198.18.1.1, 198.18.1.2]}]}
`)
	w.awaitAnswer("198.18.0.1", "198.18.0.2")
	var ratios []float64
	for round := range 201 {
		names := []string{"host", "addr"}
		if round%2 == 1 {
			slices.Reverse(names)
		}
		used := map[string]time.Duration{}
		for _, name := range names {
			used[name] = w.cpuForQueries(name + "." + steered)
		}
		ratios = append(ratios, float64(used["host"])/float64(used["addr"]))
	}
	slices.Sort(ratios)
	t.Logf("CPU per query, host to address: median %.3f, quartiles %.3f and %.3f", ratios[100], ratios[50], ratios[150])
	if ratios[100] > 1.02 {
		t.Error("expected a median of at most 1.02")
	}
}

// cpuForQueries returns the CPU time of the first node during 10,000 queries.
func (w *world) cpuForQueries(name string) time.Duration {
	const batches, batch = 200, 50
	conn, err := w.net.Dial(w.t.Context(), "udp", servers[0])
	w.must(err)
	defer conn.Close()
	w.must(conn.SetDeadline(time.Now().Add(time.Minute)))
	query, err := new(dns.Msg).SetQuestion(name, dns.TypeA).Pack()
	w.must(err)
	before, reply := w.cpuTime(), make([]byte, 512)
	for range batches {
		for range batch {
			_, err = conn.Write(query)
			w.must(err)
		}
		for range batch {
			if _, err = conn.Read(reply); err != nil || reply[7] != 2 { // the number of records
				w.t.Fatalf("%s: found %d records and %v, expected 2", name, reply[7], err)
			}
		}
	}
	return w.cpuTime() - before
}

func (w *world) cpuTime() (sum time.Duration) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", w.nodes[0].Process().PID))
	w.must(err)
	for _, file := range threads {
		var used time.Duration
		if text, err := os.ReadFile(file); err == nil { // otherwise the thread has ended
			_, err = fmt.Sscan(string(text), &used)
			w.must(err)
		}
		sum += used
	}
	return sum
}
