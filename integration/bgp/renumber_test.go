package bgp

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	nextVIP     = "203.0.113.31"
	nextVIP6    = "2001:db8:30::31"
	vipAdvice   = "Changing a VIP"
	payEndpoint = "      - {sites: [city-a, city-b], address: 203.0.113.30, check_address: {city-a: 10.1.0.5, city-b: 10.2.0.5}, up_if: any}\n"
)

// reloadWith replaces pairs of texts in the configuration of all nodes, and reloads this one.
// It returns the output in one line.
func (p *pharosNode) reloadWith(replace ...string) string {
	p.n.t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, "pharos.yaml"))
	if err != nil {
		p.n.t.Fatal(err)
	}
	testkit.WriteFiles(p.n.t, p.dir, map[string]string{"pharos.yaml": strings.NewReplacer(replace...).Replace(string(text))})
	out, err := p.node.Run("reload")
	if err != nil {
		p.n.t.Fatal(out, err)
	}
	return strings.Join(strings.Fields(out), " ")
}

// TestReloadWarnsOfVIPs changes VIPs in ways that leave an answer without a route.
func TestReloadWarnsOfVIPs(t *testing.T) {
	tier.System(t)
	for name, tc := range map[string]struct{ replace, want []string }{
		"replaced": {[]string{vip, nextVIP}, []string{"the VIP " + vip + " loses its routes", "answered with the new VIP " + nextVIP}},
		"unlisted": {[]string{", " + portalB + "]", "]"}, []string{portalB + " stays an endpoint of portal"}},
		"IPv6":     {[]string{vip6, nextVIP6}, []string{"the VIP " + vip6 + " loses its routes", "answered with the new VIP " + nextVIP6}},
		"swapped": {
			[]string{"address: " + portalA, "address: " + portalB, "address: " + portalB, "address: " + portalA},
			[]string{"the VIP " + portalA + " loses its routes"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			core := n.bird()
			a, _ := startNodes(t, n, dualStackConfig)
			n.routed(core, vip, "10.1.0.5", "10.2.0.5")
			n.answers(n.client(), portalA)
			out := a.reloadWith(tc.replace...)
			for _, want := range append(tc.want, vipAdvice) {
				if !strings.Contains(out, want) {
					t.Errorf("expected %q:\n%s", want, out)
				}
			}
		})
	}
}

// TestChangingAVIP follows 'Changing a VIP' in docs/reference/bgp.md. No reload has a reason to warn.
func TestChangingAVIP(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.bird()
	a, b := startNodes(t, n, nodeConfig)
	reload := func(replace ...string) {
		t.Helper()
		if out := a.reloadWith(replace...) + b.reloadWith(); strings.Contains(out, vipAdvice) {
			t.Errorf("expected no warning:\n%s", out)
		}
	}
	answer := func() (string, error) { return a.Run(t.Context(), "dig", "+short", "@10.2.0.5", "pay.shop.example") }
	n.routed(core, vip, "10.1.0.5", "10.2.0.5")

	reload(payEndpoint, payEndpoint+strings.Replace(payEndpoint, vip, nextVIP, 1), "vips: [", "vips: ["+nextVIP+", ")
	n.routed(core, nextVIP, "10.1.0.5", "10.2.0.5")
	n.shows(`^(`+vip+`\s+`+nextVIP+`|`+nextVIP+`\s+`+vip+`)\s*$`, answer)

	a.pharos("drain", "vip/"+vip, "--reason", "test")
	n.shows("^"+nextVIP+`\s*$`, answer)
	n.routed(core, vip)

	reload(payEndpoint, "", vip+", ", "")
	a.pharos("undrain", "vip/"+vip)
	n.shows("^"+nextVIP+`\s*$`, answer)
}
