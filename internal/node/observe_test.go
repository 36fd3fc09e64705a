package node

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// observing is a node in mode observe beside the live servers.
func observing(t *testing.T, servers ...string) *rig {
	t.Helper()
	r := newRig(t)
	r.extra = "mode: observe\nobserve: {compare: [\"" + strings.Join(servers, `", "`) + "\"]}\n"
	r.writeConfig()
	r.start()
	return r
}

// compareNow compares without waiting for the next round.
func (r *rig) compareNow() api.ObserveStatus {
	r.t.Helper()
	r.node.observer.Compare(r.t.Context())
	return *r.status().Observe
}

func TestObserveBesideAnotherNode(t *testing.T) {
	t.Parallel()
	live := newRig(t)
	live.start()
	server := live.node.Addrs()[0].String()
	r := observing(t, server)
	if got := r.node.Addrs(); len(got) != 0 {
		t.Errorf("a node that observes listens on %v", got)
	}
	testkit.Until(t, "both have seen city-a", func() bool {
		return r.endpoint("city-a").Health == policy.Up && live.endpoint("city-a").Health == policy.Up
	})
	s := r.compareNow()
	want := []api.ObservedServer{{Address: server}}
	if diff := cmp.Diff(want, s.Servers); diff != "" || len(s.Differ) != 0 || s.Names != 1 || s.Compared.IsZero() {
		t.Errorf("where both agree: %+v", s)
	}

	live.override("city-b")
	s = r.compareNow()
	differ := []api.Difference{{Server: server, Name: "www.shop.example.", Type: "A", Live: addrB, Ours: addrA}}
	if diff := cmp.Diff(differ, s.Differ); diff != "" {
		t.Error(diff)
	}
	// It takes orders and decides as any other, and shows what would change.
	r.override("city-b")
	if s = r.compareNow(); len(s.Differ) != 0 {
		t.Errorf("after the same override: %+v", s.Differ)
	}

	if err := live.stop(); err != nil {
		t.Fatal(err)
	}
	if s = r.compareNow(); len(s.Servers) != 1 || s.Servers[0].Error == "" {
		t.Errorf("the live server is gone: %+v", s)
	}
}

// Knot serves the same zone with static addresses, as a site does before it moves.
func TestObserveBesideKnot(t *testing.T) {
	tier.System(t)
	dir := t.TempDir()
	zone := strings.Replace(rigZone, "%d", "1", 1)
	zone = strings.Replace(zone, "%s", "www IN A "+addrA+"\nwww IN A "+addrB+"\n", 1)
	r := &rig{t: t, dir: dir}
	r.write("shop.zone", zone)
	server := startKnot(t, r)
	o := observing(t, server)
	s := o.compareNow()
	want := []api.Difference{{Server: server, Name: "www.shop.example.", Type: "A", Live: addrA + " " + addrB, Ours: addrA}}
	if diff := cmp.Diff(want, s.Differ); diff != "" {
		t.Error(diff)
	}
}

// startKnot runs knotd on its own port with the zone of the rig.
func startKnot(t *testing.T, r *rig) string {
	t.Helper()
	path, err := exec.LookPath("knotd")
	if err != nil {
		t.Fatalf("knotd is needed (Debian package knot): %v", err)
	}
	at := fmt.Sprintf("127.61.9.4:%d", testkit.FreePort(t))
	host, port, err := net.SplitHostPort(at)
	if err != nil {
		t.Fatal(err)
	}
	r.write("knot.conf", `
server:
  rundir: "`+r.dir+`"
  listen: `+host+"@"+port+`
database:
  storage: "`+r.dir+`"
zone:
  - domain: shop.example
    storage: "`+r.dir+`"
    file: shop.zone
    zonefile-sync: -1
    journal-content: none
`)
	cmd := exec.Command(path, "-c", filepath.Join(r.dir, "knot.conf"))
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		var exit *exec.ExitError
		if err := cmd.Wait(); err != nil && !errors.As(err, &exit) {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(out.String())
		}
	})
	q := new(dns.Msg)
	q.SetQuestion("shop.example.", dns.TypeSOA)
	client := &dns.Client{Timeout: time.Second}
	testkit.Until(t, "knotd answers", func() bool {
		reply, _, err := client.Exchange(q, at)
		return err == nil && reply.Rcode == dns.RcodeSuccess && len(reply.Answer) == 1
	})
	return at
}
