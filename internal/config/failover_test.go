package config

import (
	"testing"
	"testing/fstest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/policy"
)

func TestFailoverHasItsDefaultsAndImpliesSynchronous(t *testing.T) {
	const text = `
node: {name: b1}
sites: {a: {metro: city}, b: {metro: city}, r: {metro: far}}
nodes: {b1: {site: b, roles: [probe, plan]}, a1: {site: a, roles: [probe, plan]}, r1: {site: r, roles: [probe, plan]}, r2: {site: r}}
databases:
  stock: {engine: mariadb, members: [{site: a, dsn_file: a}]}
  orders:
    engine: postgresql
    rebuild: [/bin/rebuild]
    members: [{site: a, dsn_file: a, admin_dsn_file: a}, {site: r, dsn_file: r, admin_dsn_file: r}, {site: b, dsn_file: b, admin_dsn_file: b}]
    failover: `
	pair := [2]policy.SiteID{"a", "b"}
	for value, want := range map[string]database.Failover{
		"{}": {Pair: pair, After: 2 * time.Second, MaxPerHour: 3},
		"{after: 5s, without_replica: wait, max_per_hour: 100}": {Pair: pair, After: 5 * time.Second, NeverAlone: true, MaxPerHour: 100},
	} {
		s, _, err := Load("pharos.yaml", Options{FS: fstest.MapFS{"pharos.yaml": {Data: []byte(text + value + "\n")}}, Getenv: noEnv})
		if err != nil {
			t.Fatal(err)
		}
		got := s.Failover
		if len(got.Databases) != 1 || !got.Databases[0].Synchronous || *got.Databases[0].Failover != want || got.Node != "b1" {
			t.Errorf("%s: found %+v, expected orders with %+v", value, got, want)
		}
		if diff := cmp.Diff([]failover.Voter{{Name: "a1", Site: "a"}, {Name: "b1", Site: "b"}, {Name: "r1", Site: "r"}}, got.Voters); diff != "" {
			t.Error(diff)
		}
	}
}
