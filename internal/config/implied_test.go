package config

import (
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

const withPlaces = `
node: {name: a1}
sites: {a: {metro: city}, r: {metro: far, role: standby}}
nodes:
  a1: {site: a, address: 10.1.0.5, roles: [dns, probe, replicate, plan]}
  r1: {site: r, address: 10.9.0.5, roles: [dns, probe, replicate, plan]}
dns: {zones: [{name: shop.example., file: shop.example.zone}]}
encryption: {key_file: recovery.key}
stores: {vault: {site: r, dir: /srv/vault, shared: true}}
services:
  shop: {names: [a.shop.example.], check: {tcp: {port: 443}}, endpoints: [{site: a, address: 192.0.2.1}, {site: r, address: 192.0.2.9}], needs: {databases: [orders]}}
databases:
  orders: {engine: postgresql, members: [{site: a, address: 10.1.0.6}, {site: r, address: 10.9.0.6}]}
datasets:
  uploads: {from: {node: a1, path: /srv/uploads}, to: vault, restore: [{node: a1, path: /srv/uploads}]}
  orders: {from: {database: orders}, to: vault, restore: [{node: a1, path: /srv/orders, stop: [/bin/stop], start: [/bin/start]}]}
`

// A restore in place must not be a way around the approvals and hooks of the configured plans.
func TestImpliedPlans(t *testing.T) {
	for name, c := range map[string]struct {
		plans           string
		approvals       [2]int // of uploads and of orders
		hooked, related bool   // uploads has the hook fence, and the service
	}{
		"no plan":                        {},
		"a plan moves only the database": {plans: "move: {from: [a], to: r, services: [shop], approvals: 2}", approvals: [2]int{0, 2}},
		"a plan restores the files": {
			plans:     "repair: {from: [a], to: a, services: [shop], datasets: [uploads], approvals: 3, hooks: {fence: {exec: [/bin/stop]}, start: {exec: [/bin/start]}}}",
			approvals: [2]int{3, 3}, hooked: true, related: true,
		},
	} {
		text := withPlaces
		if c.plans != "" {
			text += "plans:\n  " + c.plans + "\n"
		}
		implied := loadText(t, text, Options{}).Plans.Implied
		if len(implied) != 2 || implied[0].Restorable[0].Name != "uploads" {
			t.Fatalf("%s: found %+v, expected a plan for uploads and for orders", name, implied)
		}
		uploads, orders := implied[0], implied[1]
		if found := [2]int{uploads.Approvals, orders.Approvals}; found != c.approvals {
			t.Errorf("%s: found the approvals %v, expected %v", name, found, c.approvals)
		}
		if (uploads.Fence.Exec != nil) != c.hooked || (len(uploads.Services) > 0) != c.related || len(uploads.Databases) > 0 {
			t.Errorf("%s: found %+v for uploads", name, uploads.Plan)
		}
		if !slices.Equal(orders.Services, []policy.ServiceID{"shop"}) || len(orders.Databases) != 1 || uploads.Lacks+orders.Lacks != "" {
			t.Errorf("%s: found %+v for orders", name, orders)
		}
	}
	withoutRole := loadText(t, strings.ReplaceAll(withPlaces, ", plan]", "]"), Options{}).Plans.Implied
	if want := "no node at a has the role plan"; !strings.HasPrefix(withoutRole[0].Lacks, want) {
		t.Errorf("found %q, expected %q", withoutRole[0].Lacks, want)
	}
}
