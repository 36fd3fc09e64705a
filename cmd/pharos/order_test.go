package main

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

func TestOrderResultPage(t *testing.T) {
	res := api.OrderResult{
		Author: "ann", Revision: 7, Partial: "not stored on edge-b1",
		Nodes: []api.OrderCopy{
			{Node: "edge-a1", Site: "city-a", Self: true, Stored: true, Revision: 7, Digest: "810c74bd00"},
			{Node: "edge-b1", Site: "city-b", Revision: 9, Digest: "ffffffff00", Note: "unreachable for 4m"},
			{Node: "edge-r1", Site: "remote", Lost: true},
		},
	}
	wantPage(t, `
Done: city-b, city-c declared lost by ann in revision 7.
Stored on 1 of 3 nodes:
  NODE     SITE    STORED            REVISION
  edge-a1  city-a  yes               7 (810c74bd)
  edge-b1  city-b  no                9 (ffffffff)  unreachable for 4m
  edge-r1  remote  no, site is lost
`, func(p *page) {
		p.orderResult(api.OrderRequest{Kind: policy.KindSiteLost, Key: "city-b", Also: []string{"city-c"}}, res)
	})
	res.Revision, res.Nodes = 0, res.Nodes[:1]
	wantPage(t, "Stored, but not served yet: gate freeze closed by ann.\n", func(p *page) { p.orderResult(api.OrderRequest{Kind: policy.KindGate, Key: "freeze"}, res) })
	wantPage(t, "Stored, but not served yet: alarm conflict/override/all acknowledged by ann.\nThe audit has both orders: pharos audit list --kind order\n", func(p *page) {
		p.orderResult(api.OrderRequest{Kind: policy.KindAck, Key: "conflict/override/all"}, res)
	})
}

func TestOrderText(t *testing.T) {
	for want, r := range map[string]api.OrderRequest{
		"site city-a readmitted":                {Kind: policy.KindSiteLost, Key: "city-a", Clear: true},
		"city-a declared lost":                  {Kind: policy.KindSiteLost, Key: "city-a"},
		"service shop failed over to metro far": {Kind: policy.KindActiveMetro, Key: "service/shop", Metro: "far"},
		"all services failed over to metro far": {Kind: policy.KindActiveMetro, Key: "all", Metro: "far"},
		"wait for peers on edge-a1 ended":       {Kind: policy.KindRejoin, Key: "edge-a1"},
		"site city-a blocked for 5m":            {Kind: policy.KindBlock, Key: "city-a", For: api.Duration(5 * time.Minute)},
		"site city-a unblocked":                 {Kind: policy.KindBlock, Key: "city-a", Clear: true},
		"site/city-a undrained":                 {Kind: policy.KindDrain, Key: "site/city-a", Clear: true},
		"service shop returned to city-a":       {Kind: policy.KindReturn, Key: "shop", ReturnTo: "city-a"},
		"override of www.shop.example. set":     {Kind: policy.KindOverride, Key: "name/www.shop.example."},
		"override of all services cleared":      {Kind: policy.KindOverride, Key: "all", Clear: true},
	} {
		if got := summary.Describe(r.Order("")).Done; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDryRunShowsRoleAndStatements(t *testing.T) {
	res := api.OrderResult{DryRun: true, Preview: policy.Preview{Role: api.Approve, Confirm: policy.NotServing("users", nil, []policy.SiteID{"city-a"})}}
	const want = "confirm: I have confirmed that no users are served at city-a.\nThe order needs the role approve.\nDry run. Nothing was changed.\n"
	wantPage(t, want, func(p *page) { p.orderResult(api.OrderRequest{Kind: policy.KindOverride, Key: "all"}, res) })
}

// The status and the completion show the drain of a VIP with the length of its prefix.
func TestDrainAcceptsAPrefix(t *testing.T) {
	if err := checkDrain([]string{"vip/203.0.113.10/32"}); err != nil {
		t.Error(err)
	}
}

func TestMovesNameOpenConnections(t *testing.T) {
	const note = "note: if the application still runs at the former site, restart it: open connections stay there.\n"
	res := api.OrderResult{DryRun: true, Preview: policy.Preview{Names: []policy.PreviewName{{Name: "www.", Before: "a", After: "b", Changed: true}}}}
	wantPage(t, "www.  a  →  b\n"+note+"Dry run. Nothing was changed.\n", func(p *page) {
		p.orderResult(api.OrderRequest{Kind: policy.KindDrain, Key: "site/city-a"}, res)
	})
}
