package config

import (
	"slices"
	"testing"
)

func TestDrillsLeaveOutPingsAndLostStores(t *testing.T) {
	const text = `node: {name: r1}
sites: {city: {metro: city}, remote: {metro: far}}
nodes:
  a1: {site: city, address: 10.1.0.5, roles: [probe, replicate, plan]}
  r1: {site: remote, address: 10.9.0.5, roles: [probe, replicate, plan]}
dns: {zones: [{name: shop.example., file: shop.zone}]}
services:
  shop: {names: [www.shop.example.], endpoints: [{site: city, address: 10.1.8.10}, {site: remote, address: 10.9.8.10}], check: {icmp: {}}}
encryption: {key_file: recovery.key}
stores: {local: {dir: /srv/local, site: city, shared: true}, vault: {dir: /srv/vault}}
datasets:
  uploads: {from: {node: a1, path: /srv/a}, to: [local, vault], restore: [{node: r1, path: /srv/a}]}
plans:
  p: {from: city, to: remote, services: shop, datasets: [uploads], drill: {node: r1, dir: /srv/drills}}
`
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "/srv/token")
	s := loadText(t, text, Options{})
	if !slices.Contains(s.Drills.Hide, "/srv/token") {
		t.Errorf("found the hidden paths %q, expected the token of the host's role", s.Drills.Hide)
	}
	d := s.Drills.Find("p")
	if stores := d.Surviving(s.Replication.Datasets[0]); len(d.Services[0].Checks) > 0 || len(stores) != 1 || stores[0].Name != "vault" || d.Places["uploads"] != "remote" {
		t.Errorf("found %+v with the stores %v", d, stores)
	}
	d.To = "city"
	if stores := d.Surviving(s.Replication.Datasets[0]); len(stores) != 2 {
		t.Errorf("found the stores %v for a plan that restores in place", stores)
	}
}
