package databases

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// accuracy is the maximum error of a lag in seconds.
const accuracy = 1.5

// lasted returns an error until a failure has lasted long enough to compare the lag with it: 2.5 s, or 15 s in soak.
func lasted(elapsed float64) error {
	enough := tier.Size(2.5, 15)
	if elapsed < enough {
		return fmt.Errorf("lasts for %.1f s, expected %.1f s", elapsed, enough)
	}
	return nil
}

// subject is a database that goes through the failures.
type subject struct {
	*servers
	engine
	node   *node // that measures it
	name   string
	insert string
	stop   func() // stops the writes
	frozen []int  // processes
}

// write inserts a row into the primary ten times per second.
func (s *subject) write() {
	s.t.Helper()
	cmd := s.client("city-a")
	in, err := cmd.StdinPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	p, err := s.network.hosts["city-a"].Start(cmd)
	if err != nil {
		s.t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for err := error(nil); err == nil; time.Sleep(100 * time.Millisecond) {
			_, err = io.WriteString(in, s.insert+";\n")
		}
	}()
	s.stop = func() {
		_ = p.Kill()
		<-done
	}
}

// common returns the lag that the common query of monitoring tools reports.
func (s *subject) common(site string) string {
	out, err := s.try(site, s.statements().commonQuery)
	if err != nil {
		return "error"
	}
	const secondsBehindMaster = 32 // column of SHOW SLAVE STATUS
	if fields := strings.Split(out, "\t"); len(fields) > secondsBehindMaster {
		return fields[secondsBehindMaster]
	}
	return out
}

// freeze stops a server and its processes that answer Pharos, without closing a connection.
func (s *subject) freeze(site string) {
	s.t.Helper()
	s.frozen = []int{s.processes[site].PID}
	if query := s.statements().processes; query != "" {
		for field := range strings.FieldsSeq(s.sql(site, query)) {
			pid, err := strconv.Atoi(field)
			if err != nil {
				s.t.Fatal(err)
			}
			s.frozen = append(s.frozen, pid)
		}
	}
	s.signal(syscall.SIGSTOP)
}

func (s *subject) signal(sig syscall.Signal) {
	for _, pid := range s.frozen {
		_ = syscall.Kill(pid, sig) // the server may have ended a process
	}
}

func (s *subject) kill(site string) {
	s.t.Helper()
	if err := s.processes[site].Kill(); err != nil {
		s.t.Fatal(err)
	}
}

// awaitMeasurement returns just after a measurement has found a replica complete. The maximum loss counts from there, so
// a failure at a later moment would add the age of that measurement to it.
func (s *subject) awaitMeasurement(site string) {
	s.t.Helper()
	asked := time.Now()
	testkit.Eventually(s.t, func() error {
		m, err := s.node.members(s.name)
		if err == nil && m[site].CompleteTo.Before(asked) {
			err = fmt.Errorf("%s: found %+v, expected it to be complete to %s", s.name, m[site], asked)
		}
		return err
	})
}

// failure is a row of the table: its cause, the expected state after a time, and its repair.
type failure struct {
	name   string
	site   string // whose lag is compared
	cause  func(s *subject)
	want   func(m map[string]lag.Member, elapsed float64) error
	repair func(s *subject) // nil: the next failure follows from this one
	status []string         // texts of 'pharos status --verbose'
}

// near returns an error if a lag is unknown or differs from the true one.
func near(name string, found *time.Duration, want float64) error {
	if found == nil {
		return fmt.Errorf("%s: unknown, expected %.1f s", name, want)
	}
	if math.Abs(found.Seconds()-want) > accuracy {
		return fmt.Errorf("%s: found %.1f s, expected %.1f s", name, found.Seconds(), want)
	}
	return nil
}

// inSync returns an error unless replicas have received and applied everything.
func inSync(m map[string]lag.Member, sites ...string) error {
	for _, site := range sites {
		if !m[site].Known() {
			return fmt.Errorf("%s: found %s: %s, expected a known lag", site, m[site].Reason, m[site].Error)
		}
		if err := near(site+" received", m[site].Received, 0); err != nil {
			return err
		}
		if err := near(site+" applied", m[site].Applied, 0); err != nil {
			return err
		}
	}
	return nil
}

// unknown returns an error unless the lag of a replica is unknown for a reason, with the last known lag and the time to
// which the replica is complete.
func unknown(m lag.Member, reason lag.Reason, elapsed float64) error {
	if m.Reason != reason || m.Received != nil || m.Applied != nil {
		return fmt.Errorf("%s: found %+v, expected the lag to be unknown: %s", m.Site, m, reason)
	}
	loss := time.Since(m.CompleteTo)
	return firstError(lasted(elapsed), near(m.Site+" last lag", m.LastLag, 0), near(m.Site+" maximum loss", &loss, elapsed))
}

func firstError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

var failures = []failure{
	{
		name: "writes", site: "remote", cause: func(*subject) {}, repair: func(*subject) {},
		want: func(m map[string]lag.Member, _ float64) error {
			if m["city-b"].Synchronous.IsZero() || !m["remote"].Synchronous.IsZero() {
				return fmt.Errorf("found %+v, expected that commits wait only for city-b", m)
			}
			return inSync(m, "city-b", "remote")
		},
		status: []string{"city-b  replica  sync ", "city-b  replica  semi-sync", "remote  replica  async"},
	},
	{
		name: "idle primary", site: "remote", cause: func(s *subject) { s.stop() }, repair: func(s *subject) { s.write() },
		want: func(m map[string]lag.Member, elapsed float64) error {
			return firstError(lasted(elapsed), inSync(m, "city-b", "remote"))
		},
	},
	{
		name: "replay stopped", site: "remote",
		cause:  func(s *subject) { s.sql("remote", s.statements().stopReplay) },
		repair: func(s *subject) { s.sql("remote", s.statements().startReplay) },
		want: func(m map[string]lag.Member, elapsed float64) error {
			return firstError(lasted(elapsed), inSync(m, "city-b"), near("received", m["remote"].Received, 0), near("applied", m["remote"].Applied, elapsed))
		},
	},
	{
		name: "link cut without a reset", site: "city-b",
		cause: func(s *subject) {
			s.network.unplug("city-b", "replicas")
			// The cut may take only the confirmation of a commit. The writer then waits, and the replica lacks nothing.
			s.sql("city-a", s.statements().writeAlone)
		},
		repair: func(s *subject) { s.network.plug("city-b", "replicas") },
		want: func(m map[string]lag.Member, elapsed float64) error {
			b := m["city-b"]
			if b.Mode != lag.Async || b.Lost == "" || m["city-a"].Unconfirmed.IsZero() {
				return fmt.Errorf("found %+v, expected that replication is no longer synchronous", b)
			}
			if late := elapsed - time.Since(m["city-a"].Unconfirmed).Seconds(); late > 3+accuracy && tier.Long() {
				return fmt.Errorf("the alarm came %.1f s after the cut, expected 3 s", late)
			}
			return firstError(lasted(elapsed), inSync(m, "remote"), near("received", b.Received, elapsed), near("applied", b.Applied, elapsed))
		},
		status: []string{
			"async (was sync)", "async (was semi-sync)", "too few synchronous replicas",
			"Database orders0: a failover to city-b would lose the changes of", "Database stock0: a failover to city-b would lose the changes of",
			"Database orders0: too few synchronous replicas confirm the commits of city-a", "Database stock0: replication from city-a fell back to asynchronous",
		},
	},
	{
		name: "second synchronous replica required", site: "city-b", // MariaDB has no such setting
		cause:  func(s *subject) { s.sql("city-a", s.statements().requireTwo) },
		repair: func(s *subject) { s.sql("city-a", s.statements().requireOne) },
		want:   func(m map[string]lag.Member, _ float64) error { return inSync(m, "city-b", "remote") },
		status: []string{"Database orders0: too few synchronous replicas confirm the commits of city-a"},
	},
	{
		name: "replication broken", site: "remote",
		cause:  func(s *subject) { s.sql("remote", s.statements().breakReplication) },
		repair: func(s *subject) { s.sql("remote", s.statements().fix) },
		want: func(m map[string]lag.Member, elapsed float64) error {
			if m["remote"].Stopped == "" {
				return fmt.Errorf("found %+v, expected the reason why replication stopped", m["remote"])
			}
			return firstError(lasted(elapsed), inSync(m, "city-b"), near("applied", m["remote"].Applied, elapsed))
		},
	},
	{
		name: "replica hangs", site: "remote",
		cause:  func(s *subject) { s.awaitMeasurement("remote"); s.freeze("remote") },
		repair: func(s *subject) { s.signal(syscall.SIGCONT) },
		want: func(m map[string]lag.Member, elapsed float64) error {
			return firstError(inSync(m, "city-b"), unknown(m["remote"], lag.Reason(database.Unreachable), elapsed))
		},
	},
	{
		name: "replica killed", site: "remote",
		cause:  func(s *subject) { s.awaitMeasurement("remote"); s.kill("remote") },
		repair: func(s *subject) { s.start("remote") },
		want: func(m map[string]lag.Member, elapsed float64) error {
			return firstError(inSync(m, "city-b"), unknown(m["remote"], lag.Reason(database.Unreachable), elapsed))
		},
	},
	{
		name: "privilege missing", site: "remote",
		cause:  func(s *subject) { s.sql("city-a", s.statements().revoke) },
		repair: func(s *subject) { s.sql("city-a", s.statements().grant) },
		want: func(m map[string]lag.Member, elapsed float64) error {
			if r := m["city-a"].Reason; r != lag.Reason(database.PrivilegeMissing) || m["remote"].Received != nil {
				return fmt.Errorf("found %+v, expected an unknown lag because of a missing privilege", m)
			}
			return nil
		},
	},
	{
		name: "primary killed", site: "remote",
		cause: func(s *subject) { s.awaitMeasurement("remote"); s.kill("city-a"); s.stop() },
		want: func(m map[string]lag.Member, elapsed float64) error {
			const reason = "primary " + lag.Reason(database.Unreachable)
			return firstError(unknown(m["city-b"], reason, elapsed), unknown(m["remote"], reason, elapsed))
		},
		status: []string{"Database orders0: the primary in city-a is unknown: unreachable", "Database stock0: the primary in city-a is unknown: unreachable"},
	},
	{
		name: "replica promoted", site: "remote",
		cause: func(s *subject) { s.sql("city-b", s.statements().promote) },
		want: func(m map[string]lag.Member, elapsed float64) error {
			if m["city-b"].Role != database.Primary || m["city-a"].Role != database.Unknown {
				return fmt.Errorf("found %+v, expected that city-b is the primary", m)
			}
			if r := m["remote"].Received; r == nil || r.Seconds() < elapsed-accuracy {
				return fmt.Errorf("remote: found %+v, expected at least %.1f s", m["remote"], elapsed)
			}
			return lasted(elapsed)
		},
	},
	{
		name: "old primary returns", site: "remote",
		cause: func(s *subject) { s.start("city-a") },
		want: func(m map[string]lag.Member, _ float64) error {
			if m["city-a"].Role != database.Primary || m["city-b"].Role != database.Primary || m["remote"].Reason != lag.SeveralPrimaries {
				return fmt.Errorf("found %+v, expected two primaries", m)
			}
			return nil
		},
		status: []string{"Database orders0: the servers in city-a and city-b are all primaries", "Database stock0: the servers in city-a and city-b are all primaries"},
	},
}

// TestFailures sends both engines through the same failures, and compares the lag with the true one.
func TestFailures(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem, tier.AlsoBench)
	n := newNetwork(t)
	p, m := newPostgres(t, n), newMariaDB(t, n)
	subjects := []*subject{
		{servers: p.servers, engine: p, name: "orders0", insert: "INSERT INTO t DEFAULT VALUES"},
		{servers: m.servers, engine: m, name: "stock0", insert: "INSERT INTO shop.t VALUES ()"},
	}
	p.create()
	m.createResolvingNames() // no failure may make a server block the node
	for _, s := range subjects {
		s.write()
		t.Cleanup(func() { s.stop() })
	}
	e := startNode(t, n, p.dir, m.dir)
	for _, s := range subjects {
		s.node = e
	}
	for _, f := range failures {
		began := map[*subject]time.Time{}
		for _, s := range subjects {
			f.cause(s)
			began[s] = time.Now()
		}
		for _, s := range subjects {
			var m map[string]lag.Member
			testkit.Eventually(t, func() (err error) {
				elapsed := time.Since(began[s])
				if m, err = e.members(s.name); err == nil {
					err = f.want(m, elapsed.Seconds())
				}
				if err != nil {
					err = fmt.Errorf("%s, %s: %w", f.name, s.name, err)
				}
				return err
			})
			t.Logf("%s | %s | %.1f s | common query: %s | received %s, applied %s %s", f.name, s.name, time.Since(began[s]).Seconds(),
				s.common(f.site), show(m[f.site].Received), show(m[f.site].Applied), m[f.site].Reason)
		}
		testkit.Eventually(t, func() error {
			out, err := e.Run("status", "--verbose")
			for _, text := range f.status {
				if err == nil && !strings.Contains(out, text) {
					err = fmt.Errorf("%s: found no %q in the status:\n%s", f.name, text, out)
				}
			}
			return err
		})
		if f.repair == nil {
			continue
		}
		for _, s := range subjects {
			f.repair(s)
		}
		for _, s := range subjects {
			testkit.Eventually(t, func() error {
				m, err := e.members(s.name)
				if err == nil && !m["city-a"].Unconfirmed.IsZero() {
					err = fmt.Errorf("%s: found %+v, expected that a replica confirms the commits", s.name, m["city-a"])
				}
				return firstError(err, inSync(m, "city-b", "remote"))
			})
		}
	}
}

func show(lag *time.Duration) string {
	if lag == nil {
		return "unknown"
	}
	return fmt.Sprintf("%.1f s", lag.Seconds())
}
