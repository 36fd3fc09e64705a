package dashboard

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/soak"
)

// TestViewers shows many services to 50 viewers while one of them fails over each second. The log
// compares the node's processor time, and the time of its DNS answers, with those without viewers.
// With PHAROS_SOAK=1, it has 1,000 services with PHAROS_CHECKS different health checks, and repeats
// the comparison.
func TestViewers(t *testing.T) {
	const viewers = 50
	services, checks, rounds, seconds := 200, 1, 1, 2
	if os.Getenv("PHAROS_SOAK") != "" {
		services, checks, rounds, seconds = 1000, soak.Number(t, "PHAROS_CHECKS", 20), 9, 5
	}
	d := startDemo(t)
	d.serveHTTPS()
	d.addServices(services-1, checks)
	d.oneCause(services)
	load := &workload{demo: d, pid: d.pid("edge-b"), seconds: seconds}
	var without, with costs
	for range rounds {
		load.measure(&without)
		before := d.goroutines()
		leave := d.openStreams(viewers)
		load.measure(&with)
		leave()
		// The pool of workers for health checks can grow meanwhile. A leak would leave one for each viewer.
		d.until("no goroutine of a viewer remains", func() bool { return d.goroutines() < before+viewers/2 })
	}
	t.Logf("without viewers: %v", without)
	t.Logf("with %d viewers: %v", viewers, with)
}

// pid returns the process ID of a node.
func (d *demo) pid(node string) int {
	d.t.Helper()
	var status struct{ Node struct{ PID int } }
	if err := json.Unmarshal([]byte(d.pharos("status", "--node", node, "-o", "json")), &status); err != nil {
		d.t.Fatal(err)
	}
	return status.Node.PID
}

// openStreams opens event streams of edge-b, each with its own connection, and waits for their first
// messages. The result closes them.
func (d *demo) openStreams(n int) func() {
	d.t.Helper()
	dir := d.t.TempDir()
	// The viewers have the lowest priority, because in practice they run on other machines.
	curl, err := d.host.Start(exec.Command("nice", "-n", "19", "curl", "--silent", "--fail", "--no-progress-meter", "--no-buffer", "--parallel", "--parallel-immediate",
		"--parallel-max", strconv.Itoa(n), "--output", filepath.Join(dir, "#1"), "--insecure", "--header", "Authorization: Bearer "+token,
		fmt.Sprintf("https://127.0.0.2:8443/live?since=%d&tab=[1-%d]", time.Now().UnixMilli(), n)))
	if err != nil {
		d.t.Fatal(err)
	}
	d.until("all streams have a message", func() bool {
		files, err := os.ReadDir(dir)
		return err == nil && len(files) == n
	})
	return func() {
		if !curl.Running() {
			d.t.Fatalf("the streams ended early: %v", curl.How())
		}
		if err := curl.Kill(); err != nil {
			d.t.Fatal(err)
		}
	}
}

// costs has one value for each round.
type costs struct {
	cpu, cpuWithDNS []float64 // percent of a processor
	p99             []float64 // of DNS answers, in milliseconds
}

func (c costs) String() string {
	spread := func(v []float64) string {
		return fmt.Sprintf("%.2f (%.2f to %.2f)", percentile(v, 50), slices.Min(v), slices.Max(v))
	}
	return fmt.Sprintf("%s %% of a processor; with DNS queries %s %%, p99 %s ms", spread(c.cpu), spread(c.cpuWithDNS), spread(c.p99))
}

func percentile[T cmp.Ordered](values []T, p int) T {
	return slices.Sorted(slices.Values(values))[len(values)*p/100]
}

// workload moves one service of edge-b to another site each second.
type workload struct {
	*demo
	pid     int
	seconds int // of each measurement
	moves   int
}

// measure adds one round: first without DNS queries, then with up to 1,000 per second.
func (w *workload) measure(c *costs) {
	w.t.Helper()
	c.cpu = append(c.cpu, w.cpuShare(func() {}))

	conn, err := w.host.Dial(w.t.Context(), "udp", "127.0.0.2:5300")
	if err != nil {
		w.t.Fatal(err)
	}
	defer conn.Close()
	client, query := dns.Client{Timeout: patience}, new(dns.Msg).SetQuestion("www.shop.example.", dns.TypeA)
	var times []time.Duration
	c.cpuWithDNS = append(c.cpuWithDNS, w.cpuShare(func() {
		_, took, err := client.ExchangeWithConn(query, &dns.Conn{Conn: conn})
		if err != nil {
			w.t.Fatal(err)
		}
		times = append(times, took)
	}))
	c.p99 = append(c.p99, 1000*percentile(times, 99).Seconds())
}

// cpuShare runs the workload, calls f each millisecond, and returns the node's processor time in percent.
func (w *workload) cpuShare(f func()) float64 {
	w.t.Helper()
	start, used := time.Now(), w.cpuTime()
	for range w.seconds {
		end := time.Now().Add(time.Second)
		w.moveService()
		for f(); time.Now().Before(end); f() {
			<-time.After(time.Millisecond)
		}
	}
	return 100 * float64(w.cpuTime()-used) / float64(time.Since(start))
}

// moveService changes an answer. It sends 50 services to city-b in turn, then to city-a, and so on.
func (w *workload) moveService() {
	w.t.Helper()
	service, site := w.moves%50, []string{"city-b", "city-a"}[w.moves/50%2]
	w.moves++
	order := fmt.Sprintf(`{"kind":"override","key":"service/s%d","override":{"site":%q},"reason":"test"}`, service, site)
	w.run("curl", "--silent", "--fail", "--unix-socket", w.socket("edge-b"), "--json", order, "http://node/v1/orders")
}

// cpuTime returns the processor time of the node. Unlike a request for metrics, it costs the node nothing.
func (w *workload) cpuTime() time.Duration {
	w.t.Helper()
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^w.pid<<3|2), &t); err != nil { // the ID from clock_getcpuclockid(3)
		w.t.Fatal(err)
	}
	return time.Duration(t.Nano())
}
