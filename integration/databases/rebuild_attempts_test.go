package databases

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// wantFolders fails the test unless the disk of remote has only these folders, given as patterns. It returns the last one.
func (s *servers) wantFolders(after string, patterns ...string) string {
	s.t.Helper()
	all, _ := filepath.Glob(s.disk("remote") + "/*")
	all = slices.DeleteFunc(all, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || !info.IsDir() || strings.HasSuffix(path, ".settings")
	})
	matches := func(path, pattern string) bool {
		is, _ := filepath.Match(pattern, filepath.Base(path))
		return is
	}
	if !slices.EqualFunc(all, patterns, matches) {
		s.t.Fatalf("found the folders %q after %s, expected %q", all, after, patterns)
	}
	return all[len(all)-1]
}

// TestMariaDBRebuildAttempts lets the script fail in each of its phases, on a host whose configuration overrides its own.
func TestMariaDBRebuildAttempts(t *testing.T) {
	tier.Soak(t, time.Minute)
	e := createMariaDBPlan(t)
	m, own := mariadb{e.servers}, e.dir+"/remote/own"
	m.write("remote/own", "")
	fails := func(name, want string, settings ...string) {
		t.Helper()
		if out, err := m.runRebuild("remote", "10.2.0.1:3306", settings...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: found %v, expected %q:\n%s", name, err, want, out)
		}
		m.wantFolders(name, "data")
		if _, err := os.Stat(own); err != nil {
			t.Fatalf("%s: the former data is not in its place: %v", name, err)
		}
	}
	resizeDisk(t, m.disk("remote"), 0)
	fails("a full disk", "MiB are free")
	resizeDisk(t, m.disk("remote"), diskSize)
	fails("a broken copy", "lost the source", "backup() { echo lost the source >&2; return 1; }")
	fails("a stop without effect", "a server still runs", "stop() { :; }")
	m.sql("remote", "SELECT 1")
	for range 2 {
		fails("a failed start", "no start", "start() { echo no start >&2; return 1; }")
	}
	m.write("remote.options/z.cnf", "[mysqld]\nskip_networking = OFF\n")
	fails("a first start with the network", "skip_networking")

	m.write("remote.options/z.cnf", "[mysqld]\nbind_address = 0.0.0.0\n")
	const probe = `eval "plain_$(declare -f start)"
start() { plain_start; if (: </dev/tcp/10.2.0.3/3306) 2>/dev/null; then echo start: reachable; else echo start: closed; fi; }`
	out, err := m.runRebuild("remote", "10.2.0.1:3306", probe)
	if _, second, _ := strings.Cut(out, "start: closed"); err != nil || !strings.Contains(second, "start: reachable") {
		t.Fatalf("found %v, expected that only the second start is reachable:\n%s", err, out)
	}
	restart := func() {
		t.Helper()
		m.stopRemote()
		m.launch("remote", "/usr/sbin/mariadbd", "--defaults-file="+m.dir+"/included.cnf")
		if found := m.sql("remote", "SELECT @@read_only + 0"); found != "1" {
			t.Fatal("a restart has opened the copy")
		}
	}
	restart()
	e.testKept(database.MariaDB, m.wantFolders("a rebuild", "data", "data.lost-*"))

	m.write("remote.options/z.cnf", "[mysqld]\ninit_file = /dev/null\n")
	if out, err := m.runRebuild("remote", "10.2.0.1:3306"); err != nil || !strings.Contains(out, "init_file") {
		t.Errorf("found %v, expected a remark about init_file:\n%s", err, out)
	}
	restart()
}

// TestPostgreSQLRebuildAttempts rebuilds a server with a transaction of its own, first without room for its copy.
func TestPostgreSQLRebuildAttempts(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	e := createPostgreSQLPlan(t)
	p := postgres{e.servers, testkit.PostgreSQL(t) + "/"}
	p.sql("remote", "SELECT pg_promote(); INSERT INTO t DEFAULT VALUES; ALTER DATABASE shop ALLOW_CONNECTIONS false; CHECKPOINT")
	var used int64
	_ = filepath.Walk(p.disk("remote"), func(_ string, info os.FileInfo, err error) error {
		if err == nil {
			used += info.Size()
		}
		return nil
	})
	resizeDisk(t, p.disk("remote"), used+24<<20) // enough for one more segment
	if err := p.tryRebuild("remote", "10.1.0.1:5432"); err == nil || !strings.Contains(err.Error(), "MiB are free") {
		t.Errorf("found %v, expected that the disk has no room", err)
	}
	p.wantFolders("a full disk", "data")
	resizeDisk(t, p.disk("remote"), diskSize)
	p.rebuild("remote", "10.1.0.1:5432")
	e.testKept(database.PostgreSQL, p.wantFolders("a rebuild", "data", "data.lost-*"))
}

// testKept checks that the account monitor finds a kept folder at remote, until it is deleted.
func (e engineOfPlan) testKept(engine database.Engine, folder string) {
	e.t.Helper()
	dir := e.t.TempDir()
	dsn, _ := e.dsn("remote")
	testkit.WriteFiles(e.t, dir, map[string]string{"dsn": dsn})
	kept := func() []database.Folder {
		server := database.NewServer(engine, database.Login{File: dir + "/dsn"})
		defer server.Close()
		var state database.State
		testkit.Eventually(e.t, func() error {
			return e.network.hosts["edge"].Do(func() (err error) {
				state, err = server.Read(e.t.Context())
				return err
			})
		})
		return state.Kept
	}
	if found := kept(); len(found) != 1 || found[0].Path != folder || found[0].Bytes < 10<<20 {
		e.t.Errorf("found %+v, expected %s with its size", found, folder)
	}
	if err := os.RemoveAll(folder); err != nil {
		e.t.Fatal(err)
	}
	if found := kept(); len(found) > 0 {
		e.t.Errorf("found %+v, expected no folder after its deletion", found)
	}
}
