package databases

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy/words"
)

// TestRetention checks that doctor and the setup name a setting that cuts off a replica, also for a database that is only measured.
func TestRetention(t *testing.T) {
	eachEngine(t, 15*time.Second, func(e engineOfPlan, p twoServers) {
		ctx, dir := e.t.Context(), e.t.TempDir()
		dsn, _ := e.dsn("city-a")
		testkit.WriteFiles(e.t, dir, map[string]string{"dsn": dsn})
		member := database.Member{Monitor: database.Login{File: dir + "/dsn"}}
		d := database.Config{Engine: database.MariaDB, Members: []database.Member{member, member}}
		root, setting, cause := "root@unix("+e.dir+"/city-a.sock)/", "binlog_expire_logs_seconds", "SET GLOBAL binlog_expire_logs_seconds = 600"
		if e.name == "postgresql" {
			d.Engine, root, setting, cause = database.PostgreSQL, "host=10.1.0.1 user=postgres", "wal_keep_size", "ALTER SYSTEM SET wal_keep_size = 0; SELECT pg_reload_conf()"
		}
		want := func(n int) {
			e.t.Helper()
			var found []words.Obstacle
			testkit.Until(e.t, "the setting is named as expected", func() bool {
				p.must(e.network.hosts["edge"].Do(func() error {
					server := database.NewServer(d.Engine, member.Monitor)
					defer server.Close()
					_, err := server.Read(ctx)
					if err == nil {
						found, err = server.Retention(ctx)
					}
					if err != nil {
						return err
					}
					setup, err := database.ConnectSuperuser(ctx, d, root)
					if err != nil {
						return err
					}
					defer setup.Close()
					listed, err := setup.Settings(ctx, []database.Purpose{database.Monitor})
					found = append(found, listed...)
					return err
				}))
				return len(found) == n && strings.Count(strings.Join(texts(found), ""), setting+" is") == n
			})
		}
		want(0)
		e.sql("city-a", cause)
		want(2)
		if e.name == "postgresql" {
			e.sql("city-a", "SELECT pg_create_physical_replication_slot('remote')")
			want(0)
		}
	})
}
