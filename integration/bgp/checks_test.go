package bgp

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestChangedChecks reloads each key of the health checks on one node after the other. The router keeps its next hops.
func TestChangedChecks(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	n := newNetwork(t)
	core := n.bird()
	a, b := startNodes(t, n, strings.ReplaceAll(nodeConfig, "interval: 200ms, timeout: 100ms", "interval: 1s, timeout: 500ms"))
	hops := []string{"10.1.0.5", "10.2.0.5"}
	n.routed(core, vip, hops...)
	for _, change := range [][2]string{
		{"fall: 2", "fall: 3"},
		{"rise: 2", "rise: 3"},
		{":8080/", ":8080/health"},
		{"timeout: 500ms", "timeout: 600ms"},
		{"interval: 1s", "interval: 2s"},
		{`http: {url: "http://{address}:8080/health"}`, "tcp: {port: 8080}"},
	} {
		text, err := os.ReadFile(filepath.Join(a.dir, "pharos.yaml"))
		if err != nil || !strings.Contains(string(text), change[0]) {
			t.Fatal(change, err)
		}
		testkit.WriteFiles(t, a.dir, map[string]string{"pharos.yaml": strings.ReplaceAll(string(text), change[0], change[1])})
		for _, p := range []*pharosNode{a, b} {
			p.pharos("reload")
			err := testkit.Poll{For: 2 * time.Second}.Always(func() error {
				if got, err := core.NextHops(vip); err != nil || !slices.Equal(got, hops) {
					return fmt.Errorf("found the next hops %v, %v", got, err)
				}
				return nil
			})
			if err != nil {
				t.Fatalf("%s on %s: %v", change[1], p.Name(), err)
			}
		}
	}
}
