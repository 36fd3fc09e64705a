package replication

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestBandwidth copies a large file over a long line with loss, and changes the limit during the copy.
// A benchmark measures each limit for 20 s, and requires that it is kept closely.
func TestBandwidth(t *testing.T) {
	tier.System(t, tier.AlsoBench)
	topology := lab.Default()
	topology.Silent, topology.Solo = true, true
	topology.Sites, topology.Links = topology.Sites[:2], topology.Links[:1]
	l := lab.New(t, topology)
	line := l.Link("dwdm")
	line.Set(lab.Impairment{Delay: 20 * time.Millisecond, Loss: 0.01, Bandwidth: 100_000_000})
	target := serveBucket(t, l.Site("city-b").Router(), line.Address("city-b"))

	files := t.TempDir()
	image, err := os.Create(filepath.Join(files, "image"))
	if err == nil {
		err = image.Truncate(4 << 30)
	}
	if err != nil || image.Close() != nil {
		t.Fatal(err)
	}
	n := newNode(t, "edge-a1", store.S3{}, target, "")
	n.Host = l.Site("city-a").Router()
	if err := n.Host.Set(map[string]string{"net/ipv4/tcp_congestion_control": "reno"}); err != nil { // always there
		t.Fatal(err)
	}
	seconds := tier.Size(0, 20*time.Second)
	least, soon := 0.7, time.Minute // the short form also passes on an overloaded machine
	if seconds > 0 {
		least, soon = 0.85, 2*time.Second
	}
	client := api.NewSocketClient(filepath.Join(n.DataDir, "pharos.sock"))
	defer client.Close()
	for i, limit := range []int{80, 20, 80} {
		n.configure("edge-a1", "{dir: "+files+"}", bucket(target), fmt.Sprintf("to: target, incremental: 1s, bandwidth: %dMbit/s", limit))
		if i == 0 {
			n.Start()
		} else {
			n.pharos("reload")
		}
		inLimits := func(rate float64) bool { return rate >= least*float64(limit) && rate <= 1.2*float64(limit) }
		changed := time.Now()
		err := testkit.Poll{For: time.Minute, Every: time.Millisecond}.Until(func() error {
			if now := rate(t, client, 200*time.Millisecond); !inLimits(now) {
				return fmt.Errorf("%.1f Mbit/s, expected %d", now, limit)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		reached := time.Since(changed)
		if i > 0 { // at first the node starts
			testkit.InTime(t, fmt.Sprintf("the change to %d Mbit/s", limit), changed, reached, soon)
		}
		if seconds > 0 {
			steady := rate(t, client, seconds)
			if !inLimits(steady) {
				t.Errorf("%.1f Mbit/s, expected %d", steady, limit)
			}
			t.Logf("limit %d Mbit/s: reached after %.1f s, then %.1f Mbit/s", limit, reached.Seconds(), steady)
		}
	}
}

// rate returns the rate of the current copy during some time, in Mbit/s.
func rate(t *testing.T, c *api.Client, during time.Duration) float64 {
	t.Helper()
	copied := func() float64 {
		all, err := c.Replication(t.Context())
		if err != nil || len(all) != 1 {
			return 0 // the node is starting
		}
		return float64(all[0].DoneBytes) * 8 / 1e6
	}
	before, start := copied(), time.Now()
	time.Sleep(during)
	return (copied() - before) / time.Since(start).Seconds()
}

// serveBucket starts an S3 server on a host, and returns the settings of its bucket.
func serveBucket(t *testing.T, at *host.Host, address netip.Addr) store.S3 {
	t.Helper()
	dir := t.TempDir()
	credentials := filepath.Join(dir, "credentials")
	if err := os.WriteFile(credentials, []byte(storetest.AccessKey+" "+storetest.SecretKey), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "copies"), 0o755); err != nil {
		t.Fatal(err)
	}
	listen := netip.AddrPortFrom(address, 7070).String()
	cmd := exec.Command("../peers/versitygw", "--access", storetest.AccessKey, "--secret", storetest.SecretKey, "--port", listen, "--quiet", "posix", dir)
	server := testkit.Start(t, at, cmd, testkit.NewLog(t, "versitygw"))
	testkit.Eventually(t, testkit.WhileRunning(server, func() error {
		c, err := at.Dial(t.Context(), "tcp", listen)
		if err != nil {
			return err
		}
		return c.Close()
	}))
	return store.S3{Endpoint: "http://" + listen, Bucket: "copies", CredentialsFile: credentials}
}
