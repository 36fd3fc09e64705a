package databases

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestFullDiskIsFound has settings that would hide a full disk, or fill the log of the server.
func TestFullDiskIsFound(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.limitDisk("city-a")
	p.create()
	p.run("city-a", "mkdir", "elsewhere")
	p.sql("city-a", "ALTER SYSTEM SET synchronous_standby_names = ''; SELECT pg_reload_conf();")
	for _, site := range sites[1:] { // they would share the folder of the tablespace
		p.run(site, p.programs+"pg_ctl", "-D", site, "-m", "immediate", "stop")
	}
	p.sql("city-a", "CREATE TABLESPACE elsewhere LOCATION '"+p.dir+"/elsewhere'; GRANT CREATE ON TABLESPACE elsewhere TO PUBLIC;"+
		"ALTER SYSTEM SET temp_tablespaces = elsewhere; ALTER SYSTEM SET temp_file_limit = 0; ALTER SYSTEM SET log_temp_files = 0; SELECT pg_reload_conf();")
	dir := t.TempDir()
	testkit.WriteFiles(t, dir, map[string]string{"dsn": "host=10.1.0.1 dbname=postgres user=pharos"})
	expect := func(when string, want, wantError bool) {
		t.Helper()
		server := database.NewServer(database.PostgreSQL, database.Login{File: filepath.Join(dir, "dsn")})
		defer server.Close()
		var full bool
		err := p.network.hosts["edge"].Do(func() (err error) {
			full, err = server.DiskFull(t.Context())
			return err
		})
		if full != want || (err != nil) != wantError {
			t.Errorf("%s: found %t and %v, expected %t", when, full, err, want)
		}
	}
	expect("with room", false, false)
	const room = 50 << 10 // enough for the start of a session
	if err := os.WriteFile(p.disk("city-a")+"/room", make([]byte, room), 0o600); err != nil {
		t.Fatal(err)
	}
	resizeDisk(t, p.disk("city-a"), 0)
	if err := os.Remove(p.disk("city-a") + "/room"); err != nil {
		t.Fatal(err)
	}
	expect("without room", true, false)
	resizeDisk(t, p.disk("city-a"), diskSize)
	expect("with room again", false, false)
	if log := p.logs["city-a"].Text(); strings.Contains(log, "temporary file: path") {
		t.Errorf("the server has logged the temporary files:\n%s", log)
	}
	p.sql("city-a", "ALTER ROLE pharos RESET temp_file_limit")
	expect("with a limit", false, false)
	p.sql("city-a", "REVOKE EXECUTE ON FUNCTION repeat FROM PUBLIC")
	expect("without a result", false, true)
}

// TestFenceWithoutAPrivilege can't end the sessions of applications, but must still block their writes.
func TestFenceWithoutAPrivilege(t *testing.T) {
	tier.System(t)
	m := newMariaDB(t, newNetwork(t))
	m.createResolvingNames()
	m.createAccounts()
	m.sql("city-a", "REVOKE CONNECTION ADMIN ON *.* FROM pharos_admin")
	application := m.at("city-a")(0)
	defer application.close()
	if err := application.insert(t.Context(), "before"); err != nil {
		t.Fatal(err)
	}
	if _, err := m.locked("city-a")["city-a"].Fence(t.Context()); err == nil {
		t.Error("the fence has not named the session that it can't end")
	}
	if application.insert(t.Context(), "after") == nil || m.sql("city-a", "SELECT count(*) FROM pharos.fence") != "1" {
		t.Error("the server accepts writes, or would after a restart")
	}
}
