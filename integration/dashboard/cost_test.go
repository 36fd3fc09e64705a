package dashboard

import (
	"cmp"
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

// TestViewers shows many services to 50 viewers while one of them changes its site each second. The
// log compares the node's processor time, and the time of its DNS answers, with those without viewers.
// With PHAROS_SOAK=1, it has 1,000 services with PHAROS_CHECKS different health checks, and repeats
// the comparison.
func TestViewers(t *testing.T) {
	services, checks, rounds, seconds := 200, 1, 1, 2
	if os.Getenv("PHAROS_SOAK") != "" {
		services, checks, rounds, seconds = 1000, soak.Number(t, "PHAROS_CHECKS", 20), 9, 5
	}
	start := func(t *testing.T, checks int) *workload {
		d := startDemo(t)
		d.serveHTTPS()
		d.addServices(services-1, checks)
		d.oneCause(services)
		d.until("all services have returned", func() bool { return d.status("edge-b").Summary.Sites[0].Answers == services })
		return &workload{demo: d, pid: d.status("edge-b").Node.PID, seconds: seconds}
	}
	t.Run("failovers", func(t *testing.T) {
		w := start(t, max(1, checks-flapping))
		w.move = w.failInTurn()
		before := w.automaticMoves()
		w.compare(rounds)
		w.until("services have failed over", func() bool { return w.automaticMoves() > before })
		t.Logf("%d failures caused %d failovers and returns", w.moves, w.automaticMoves()-before)
	})
	t.Run("overrides", func(t *testing.T) {
		w := start(t, checks)
		w.move = w.override
		w.compare(rounds)
	})
}

// compare logs the costs without and with viewers.
func (w *workload) compare(rounds int) {
	const viewers = 50
	var without, with costs
	for range rounds {
		w.measure(&without)
		before := w.goroutines()
		leave := w.openStreams(viewers)
		w.measure(&with)
		leave()
		// The pool of workers for health checks can grow meanwhile. TestViewersLeaveNoGoroutine counts exactly.
		w.until("no goroutine of a viewer remains", func() bool { return w.goroutines() < before+viewers/2 })
	}
	w.t.Logf("without viewers: %v", without)
	w.t.Logf("with %d viewers: %v", viewers, with)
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
	seconds int         // of each measurement
	move    func(n int) // causes move number n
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
		w.move(w.moves)
		w.moves++
		for f(); time.Now().Before(end); f() {
			<-time.After(time.Millisecond)
		}
	}
	return 100 * float64(w.cpuTime()-used) / float64(time.Since(start))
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
