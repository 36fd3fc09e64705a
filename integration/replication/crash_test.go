package replication

import (
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

const mib = 1 << 20

// writeObjects writes new objects, and some of the former ones again. Two of those are uploaded in parts.
func writeObjects(t *testing.T, s store.Store, round int) {
	t.Helper()
	for i := range 60 {
		key := fmt.Sprintf("once/%d-%d", round, i)
		if i%5 == 0 {
			key = fmt.Sprintf("again/%d", i)
		}
		if i%30 == 0 {
			storetest.Upload(t, s, key, random(6*mib), 5*mib, mib)
		} else {
			storetest.Put(t, s, key, string(random(20_000)))
		}
	}
}

func random(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.Read(data)
	return data
}

// TestCrashes kills the owner, kills the server of the target and cuts its link while the parts of a large object are
// sent. No part may be sent again that the server has confirmed. Each round has one of
// these failures, and more than half of them kill the owner.
func TestCrashes(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.AlsoBench)
	t.Parallel()
	a, b := storetest.StartServer(t), storetest.StartServer(t)
	parts := newRecorder(t, b.URL)
	wan := newLink(t, strings.TrimPrefix(parts.URL, "http://"))
	source, direct := a.Settings(t, "source"), b.Settings(t, "target")
	target := direct
	target.Endpoint = "http://" + wan.Addr().String()
	n := newNode(t, "edge-a1", source, target, "copies/")
	n.Start()
	n.complete()
	at := openBucket(t, source)
	joining := map[string]bool{} // objects whose parts the server was joining when it was killed: it may have lost them
	for round := range tier.Size(3, 12, 90) {
		writeObjects(t, at, round)
		key := fmt.Sprintf("large/%d", round)
		storetest.Upload(t, at, key, random(21*mib), 5*mib, 5*mib, 5*mib, 5*mib, mib)
		moment := 1 + mathrand.IntN(5)
		until(t, "parts of "+key, func() bool { return parts.stored(key) >= moment })
		switch round % 9 {
		case 1, 5:
			b.Kill()
			joining[key] = parts.stored(key) == 5
			b.Restart(t)
		case 2, 6:
			wan.cut(true)
			time.Sleep(mathrand.N(2 * time.Second))
			wan.cut(false)
		default:
			n.Kill()
			n.Start()
		}
	}
	n.complete()
	n.identical(direct)
	all, again := 0, 0
	for part, s := range parts.parts {
		_, name, large := strings.Cut(part, "/copies/large/") // other objects change while they are copied
		if !large {
			continue
		}
		all++
		again += s.sent - 1
		key, _, _ := strings.Cut("large/"+name, " ")
		path, _, _ := strings.Cut(part, " ")
		if discarded := storetest.IsMinIO() && parts.unjoined[path]; s.stored > 1 && !joining[key] && !discarded {
			t.Errorf("%s was sent %d times, and confirmed %d times", part, s.sent, s.stored)
		}
	}
	t.Logf("%d parts; %d of them were sent again, because a failure came before their answer", all, again)
}

// TestSuspendedOwner stops the owner while it writes, until another node has taken over and copied newer objects. Then
// the writes of the former owner arrive, and it continues. A round takes a minute.
func TestSuspendedOwner(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.AlsoBench)
	t.Parallel()
	a, b := storetest.StartServer(t), storetest.StartServer(t)
	source, target := a.Settings(t, "source"), b.Settings(t, "target")
	nodes, proxies := map[string]*node{}, map[string]*recorder{}
	for _, name := range []string{"edge-a1", "edge-b1"} {
		proxies[name] = newRecorder(t, b.URL)
		through := target
		through.Endpoint = proxies[name].URL
		nodes[name] = newNode(t, name, source, through, "")
		nodes[name].Start()
	}
	at, some := openBucket(t, source), nodes["edge-a1"]
	writeObjects(t, at, 0)
	some.complete()
	pause := func(owner string) {
		nodes[owner].pharos("replication", "pause", "all")
		some.until("pause", func(s status) bool { return s.State == "paused" })
	}
	for round := range tier.Size(1, 4, 20) {
		owner := some.until("an owner", func(s status) bool { return s.Owner != "" }).Owner
		former, proxy := nodes[owner], proxies[owner]
		pause(owner)
		writeObjects(t, at, (round+1)/2) // in turn, all of them exist at the target, and most are new
		proxy.delay()
		former.pharos("replication", "resume", "all")
		until(t, "writes of all workers", func() bool { return proxy.waiting() == 16 })
		former.Signal(syscall.SIGSTOP)
		writeObjects(t, at, (round+1)/2) // newer content under the same keys
		now := time.Now()
		next := some.until("another owner", func(s status) bool { return s.Owner != owner && s.CompleteTo.After(now) }).Owner
		pause(next) // so that nobody repairs older content
		proxy.release()
		until(t, "answers to the late writes", func() bool { return proxy.waiting() == 0 })
		former.Signal(syscall.SIGCONT)
		follows := func(since time.Time) time.Time {
			return former.shows("the new owner", func(all []status) bool {
				return len(all) == 1 && all[0].Owner == next && all[0].Read.After(since)
			})[0].Read
		}
		follows(follows(time.Time{})) // a node reads the lease again after its own work has ended
		former.compare()
		nodes[next].pharos("replication", "resume", "all")
		former.complete()
		former.identical(target)
	}
	for name, p := range proxies {
		t.Logf("%s: late writes by the status of their answer: %v", name, p.late)
	}
}
