package config

import (
	"slices"
	"strings"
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
	s := loadText(t, text, Options{DataDir: "/srv/node"})
	// The token of the host's role, and the data folders of this node and of both units.
	for _, path := range []string{"/srv/token", "/srv/node", "/var/lib/pharos", "/var/lib/pharos-replicate"} {
		if !slices.Contains(s.Drills.Hide, path) {
			t.Errorf("found the hidden paths %q, expected %s", s.Drills.Hide, path)
		}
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

func TestDrillsOfMachines(t *testing.T) {
	const text = `node: {name: r1}
sites: {city: {metro: city}, remote: {metro: far}}
nodes:
  a1: {site: city, address: 10.1.0.5, roles: [probe, replicate, plan], libvirt: "qemu:///system"}
  r1: {site: remote, address: 10.9.0.5, roles: [probe, replicate, plan], libvirt: "qemu:///system"}
  r2: {site: remote, address: 10.9.0.6, roles: [replicate]}
dns: {zones: [{name: shop.example., file: shop.zone}]}
services:
  shop: {names: [www.shop.example.], endpoints: [{site: city, address: 10.1.0.10}, {site: remote, address: 10.1.8.11}], check: {tcp: {port: 80}}}
encryption: {key_file: recovery.key}
stores: {vault: {dir: /srv/vault}}
datasets:
  web: {from: {node: a1, machine: web}, to: vault, ready: {tcp: "10.1.8.11:80"}, restore: [{node: r1, pool: default}]}
plans:
  p: {from: city, to: remote, services: shop, datasets: [web], drill: {node: r1, dir: /srv/drills, gateways: [10.1.8.1/24]}}
`
	if s := loadText(t, text, Options{}).Drills.Find("p").Services[0]; len(s.Checks) != 1 || len(s.Local) > 0 {
		t.Errorf("found %+v, expected a check that the machine answers", s)
	}
	for _, tt := range [][3]string{
		{"drill: {node: r1", "drill: {node: r2", "found r2, which has no hypervisor"},
		{"10.1.8.1/24", "10.1.9.1/24", "the drill can't reach 10.1.8.11"},
		{"10.1.8.1/24", "10.1.8.11/24", "the drill can't reach 10.1.8.11"},
		{", gateways: [10.1.8.1/24]", "", "the drill can't reach 10.1.8.11"},
	} {
		if _, err := tryLoadText(strings.Replace(text, tt[0], tt[1], 1), Options{}); err == nil || !strings.Contains(err.Error(), tt[2]) {
			t.Errorf("with %q: found %v, expected %q", tt[1], err, tt[2])
		}
	}
}
