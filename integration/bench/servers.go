package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
)

// zoneFile is one zone that a server is given.
type zoneFile struct {
	name string // with the final dot
	path string
}

// steered is one name whose addresses depend on health where the server can do
// that (gdnsd, pharos); the others serve the first address.
type steered struct {
	name  string // label below the zone
	addrs [2]string
}

// workload is what every server is set up with.
type workload struct {
	zones     []zoneFile
	steered   []steered // in zones[0]
	checkPort int       // where the balancers of the steered names listen
}

// server is one running name server.
type server struct {
	name string
	port int
	cmd  *exec.Cmd
	log  string
	dir  string
}

// configure writes a server's files into dir and returns the command that runs it in the foreground.
type configure func(o options, dir string, port int, w workload) []string

// peer is one kind of server.
type peer struct {
	name      string
	configure configure
}

var servers = []peer{
	{"knotd", knotd},
	{"nsd", nsd},
	{"gdnsd", gdnsd},
	{"pharos", pharos},
}

// start runs one server pinned to a core and waits until it answers for the last zone.
func start(ctx context.Context, o options, name, base string, w workload) (*server, time.Duration) {
	return servers[slices.IndexFunc(servers, func(s peer) bool { return s.name == name })].start(ctx, o, base, w)
}

func (p peer) start(ctx context.Context, o options, base string, w workload) (*server, time.Duration) {
	dir := filepath.Join(base, p.name)
	check(os.MkdirAll(dir, 0o755))
	reserved, release, err := testkit.ReservePort()
	check(err)
	defer release()
	port := int(reserved)
	argv := p.configure(o, dir, port, w)
	s := &server{name: p.name, port: port, dir: dir, log: filepath.Join(dir, "log")}
	out := must(os.Create(s.log))
	defer out.Close()
	s.cmd = exec.Command("taskset", append([]string{"-c", o.cpus[0]}, argv...)...)
	s.cmd.Stdout, s.cmd.Stderr = out, out
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	begin := time.Now()
	check(s.cmd.Start())
	if err := s.await(ctx, w.zones[len(w.zones)-1].name, dns.TypeSOA); err != nil {
		s.stop()
		tail, _ := os.ReadFile(s.log)
		check(fmt.Errorf("%s: %w\n%s", p.name, err, lastLines(tail, 15)))
	}
	return s, time.Since(begin)
}

// await polls until the server answers name and type with NOERROR and an answer.
func (s *server) await(ctx context.Context, name string, typ uint16) error {
	c := dns.Client{Timeout: 200 * time.Millisecond}
	return testkit.Poll{Every: 5 * time.Millisecond}.Until(func() error {
		r, _, err := c.ExchangeContext(ctx, new(dns.Msg).SetQuestion(name, typ), s.addr())
		switch {
		case err == nil && r.Rcode == dns.RcodeSuccess && len(r.Answer) > 0:
			return nil
		case ctx.Err() != nil:
			return testkit.Final(ctx.Err())
		case syscall.Kill(s.cmd.Process.Pid, 0) != nil:
			return testkit.Final(errors.New("ended before it answered"))
		}
		return fmt.Errorf("no answer for %s", name)
	})
}

func (s *server) addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// stop ends the server and waits for it.
func (s *server) stop() {
	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	done := make(chan struct{})
	go func() { _ = s.cmd.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(10 * time.Second):
		_ = s.cmd.Process.Kill()
		<-done
	}
}

// pids are the server's processes: itself and its children (nsd answers in one).
func (s *server) pids() []int {
	all := []int{s.cmd.Process.Pid}
	for i := 0; i < len(all); i++ {
		lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", all[i]))
		for _, l := range lists {
			b, _ := os.ReadFile(l)
			for _, f := range strings.Fields(string(b)) {
				if pid, err := strconv.Atoi(f); err == nil {
					all = append(all, pid)
				}
			}
		}
	}
	return all
}

// cpu is the time that the server's threads have run, from the scheduler's own
// accounting in nanoseconds (/proc/PID/task/TID/schedstat, first field).
func (s *server) cpu() time.Duration {
	var sum int64
	for _, pid := range s.pids() {
		stats, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, f := range stats {
			b, err := os.ReadFile(f)
			if err != nil {
				continue // the thread has just ended
			}
			sum += must(strconv.ParseInt(strings.Fields(string(b))[0], 10, 64))
		}
	}
	return time.Duration(sum)
}

// memory is the proportional set size of the server's processes, in bytes, so
// that pages which nsd's processes share count once.
func (s *server) memory() int64 {
	var sum int64
	for _, pid := range s.pids() {
		b := must(os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid)))
		for _, line := range strings.Split(string(b), "\n") {
			if f := strings.Fields(line); len(f) == 3 && f[0] == "Pss:" {
				kb, _ := strconv.ParseInt(f[1], 10, 64)
				sum += kb << 10
			}
		}
	}
	return sum
}

func lastLines(b []byte, n int) string {
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
