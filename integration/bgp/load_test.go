package bgp

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestThousandOnNode has a node announce 1,000 VIPs with their health checks, and drains half of them.
func TestThousandOnNode(t *testing.T) {
	tier.System(t, tier.Alone)
	const perService, services = 250, 4
	n := newNetwork(t)
	routers := []*cores.Router{n.bird("203.0.113.0/24", "203.0.0.0/16"), n.frr("203.0.113.0/24", "203.0.0.0/16")}
	var text, vips strings.Builder
	text.WriteString("services:\n")
	for s := range services {
		fmt.Fprintf(&text, "  s%d:\n    names: [s%d.shop.example]\n    check: {http: {url: \"http://{address}:8080/\"}, interval: 5s, timeout: 4s}\n    endpoints:\n", s, s)
		for i := range perService {
			address := fmt.Sprintf("203.0.%d.%d", s, i+1)
			fmt.Fprintf(&text, "      - {sites: [city-a, city-b], address: %s, check_address: {city-a: 10.1.0.5, city-b: 10.2.0.5}}\n", address)
			fmt.Fprintf(&vips, "%s, ", address)
		}
	}
	before, rest, _ := strings.Cut(nodeConfig, "services:\n")
	_, after, _ := strings.Cut(rest, "\nbgp:\n")
	after, _, _ = strings.Cut(after, "  vips:")
	_, b := startNodes(t, n, before+text.String()+"\nbgp:\n"+after+"  vips: ["+strings.TrimSuffix(vips.String(), ", ")+"]\n")
	has := func(cause string, start time.Time, count int) {
		t.Helper()
		for _, core := range routers {
			eventually(t, func() error {
				if got := strings.Count(n.ip(core.Host, "route show proto", core.Protocol), "via 10.1.0.5"); got != count {
					return fmt.Errorf("%s has %d VIPs of edge-a1, expected %d", core.Name(), got, count)
				}
				return nil
			})
			t.Logf("%s: %s has %d VIPs of edge-a1 after %s", cause, core.Name(), count, time.Since(start).Round(time.Millisecond))
		}
	}
	has("start", time.Now(), services*perService)
	drain := func(target string) time.Time {
		t.Helper()
		start := time.Now()
		b.pharos("drain", target, "--reason", "maintenance")
		return start
	}
	has("site drained", drain("site/city-a"), 0)
	start := time.Now()
	b.pharos("undrain", "site/city-a")
	has("drain ended", start, services*perService)
	drain("endpoint/s0/city-a")
	has("half drained", drain("endpoint/s1/city-a"), services*perService/2)
}

// TestBFDUnderLoad keeps all processors busy and a node's DNS server at its full rate. BFD must not end
// a session. make bench runs it for 10 minutes.
func TestBFDUnderLoad(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem, tier.AlsoBench, tier.Alone)
	duration := tier.Size(time.Second, 45*time.Second, 10*time.Minute)
	n := newNetwork(t)
	n.bird()
	n.frr()
	a, _ := startNodes(t, n, nodeConfig)
	sessions := func() (list []session) {
		var status struct{ Peers []session }
		if err := json.Unmarshal([]byte(a.pharos("bgp", "-o", "json")), &status); err != nil {
			t.Fatal(err)
		}
		return status.Peers
	}
	var before []session
	eventually(t, func() error {
		before = sessions()
		if len(before) != 2 || slices.ContainsFunc(before, func(s session) bool { return !s.Up || s.BFD != "up" }) {
			return fmt.Errorf("found %+v, expected two sessions with BFD", before)
		}
		return nil
	})

	client := n.client()
	var load sync.WaitGroup
	var answers atomic.Int64
	end := time.Now().Add(duration)
	for range runtime.NumCPU() {
		load.Go(func() {
			for time.Now().Before(end) { // uses a whole processor
			}
		})
		load.Go(func() {
			conn, err := client.Dial(t.Context(), "udp", "10.1.0.5:53")
			if err == nil {
				err = flood(conn, end, &answers)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	load.Wait()
	t.Logf("%d DNS answers per second for %s", int(float64(answers.Load())/duration.Seconds()), duration)
	for i, s := range sessions() {
		if !s.Up || s.Since != before[i].Since {
			t.Errorf("the session was reset: %+v, before %+v", s, before[i])
		}
	}
}

// session is a BGP session in the output of pharos bgp.
type session struct {
	Address, BFD string
	Up           bool
	Since        time.Time
	LastError    string `json:"last_error"`
}

// flood sends queries in batches, and counts the answers.
func flood(conn net.Conn, end time.Time, answers *atomic.Int64) error {
	defer conn.Close()
	query, err := new(dns.Msg).SetQuestion("pay.shop.example.", dns.TypeA).Pack()
	if err != nil {
		return err
	}
	buffer := make([]byte, 1500)
	for time.Now().Before(end) {
		const batch = 32
		for range batch {
			if _, err := conn.Write(query); err != nil {
				return err
			}
		}
		_ = conn.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		for range batch {
			_, err := conn.Read(buffer)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break // some were dropped
			}
			if err != nil {
				return err
			}
			answers.Add(1)
		}
	}
	return nil
}
