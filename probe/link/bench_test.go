package link

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// BenchmarkLinks reports the CPU time and memory of a node with 10 and 100 links, which sends and
// reflects 20 packets per second for each.
func BenchmarkLinks(b *testing.B) {
	self := netip.MustParseAddr("127.0.0.1")
	for _, count := range []int{10, 100} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			before := heap()
			m := New(Config{Address: self, Port: testkit.FreePort(b)}, slog.New(slog.DiscardHandler), nil)
			plan := Plan{Links: map[string]Target{}}
			for i := range count {
				plan.Links[fmt.Sprint(i)] = Target{Reflectors: []netip.Addr{self}}
			}
			m.Set(plan)
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(b.N)*10*time.Second)
			defer cancel()
			cpu, start := cpuTime(b), time.Now()
			if err := m.Run(ctx); err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(100*float64(cpuTime(b)-cpu)/float64(time.Since(start)), "%CPU")
			b.ReportMetric(float64(heap()-before)/(1<<20), "MiB")
			runtime.KeepAlive(m)
		})
	}
}

func heap() int64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

// cpuTime returns the CPU time of this process so far.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
