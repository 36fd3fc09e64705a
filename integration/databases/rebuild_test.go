package databases

import (
	"errors"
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

// TestRebuildWithPreallocatedLog rebuilds former primaries whose pg_wal begins with an empty segment. pg_waldump reads
// the first file that it finds there, unless it gets the name of a segment.
func TestRebuildWithPreallocatedLog(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	o := &operator{postgres: p}
	p.preallocateLog("city-a", 1)
	o.switchover("city-a", "remote")
	if copies := p.copies("*"); len(copies) > 0 {
		t.Errorf("found the copies %s, expected none because no transaction was lost", copies)
	}

	// The lost transaction is in a later segment than the promotion.
	p.sql("city-a", "SELECT pg_promote()")
	p.sql("remote", "SET synchronous_commit = local; SELECT pg_switch_wal(); INSERT INTO t DEFAULT VALUES")
	p.preallocateLog("remote", 2)
	script, out := p.startRebuild("remote", "10.1.0.1:5432")
	if err := script.How(); err != nil || strings.Contains(out.String(), "Copying all data") {
		t.Fatalf("found %v, expected a rewind:\n%s", err, out)
	}
	if copies := p.copies("remote"); len(copies) != 1 {
		t.Errorf("found the copies %s, expected one with the lost transaction", copies)
	}
	p.testHostilePrimary()
}

// testHostilePrimary lets city-a report a timeline that bash would evaluate as a command.
func (p postgres) testHostilePrimary() {
	p.t.Helper()
	p.sql("city-a", `SET synchronous_commit = local; ALTER ROLE replicator SET search_path = public, pg_catalog;
CREATE FUNCTION public.pg_control_checkpoint(OUT timeline_id text) RETURN 'BASH_VERSINFO[$(touch attacked)]'`)
	script, out := p.startRebuild("city-b", "10.1.0.1:5432")
	failure := script.How()
	if _, err := os.Stat(filepath.Join(p.dir, "attacked")); err == nil || failure == nil || !strings.Contains(out.String(), "expected a number") {
		p.t.Errorf("found %v, expected that the timeline is rejected and not evaluated:\n%s", failure, out)
	}
}

// preallocateLog adds empty segments to pg_wal until the directory begins with one. Its order depends on the file system,
// so the first segment, which is no longer needed, is emptied too.
func (p postgres) preallocateLog(site string, timeline int) {
	p.t.Helper()
	p.sql(site, "CHECKPOINT")
	var empty []string
	for n := 1; n < 10_000; n = max(n+1, 32) {
		name := fmt.Sprintf("%08X%08X%08X", timeline, n/256, n%256)
		empty = append(empty, name)
		p.run(site, "dd", "if=/dev/null", "bs=1", "seek=16M", "of=segment")
		if err := os.Rename(filepath.Join(p.dir, "segment"), filepath.Join(p.dir, site, "pg_wal", name)); err != nil {
			p.t.Fatal(err)
		}
		unsorted, err := p.command("ls", "-U", site+"/pg_wal").Output()
		if err != nil {
			p.t.Fatal(err)
		}
		segments := slices.DeleteFunc(strings.Fields(string(unsorted)), func(s string) bool { return len(s) != len(name) })
		if slices.Contains(empty, segments[0]) {
			return
		}
	}
	p.t.Fatal("pg_wal does not begin with an empty segment")
}

// TestRebuildThatDoesNotStart repeats rebuilds whose result never runs. Only the former data must be kept.
func TestRebuildThatDoesNotStart(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	const primary = "10.1.0.3:5432"
	p.restartWith("remote", "max_locks_per_transaction = 128")
	p.sql("remote", "SELECT pg_promote()")
	p.sql("city-a", "SET synchronous_commit = local; INSERT INTO t DEFAULT VALUES")
	for _, args := range []string{"--check " + primary, primary} {
		script, out := p.startRebuild("city-a", args)
		if err := script.How(); err == nil || !strings.Contains(out.String(), "max_locks_per_transaction = 128") {
			t.Errorf("%s: found %v, expected the setting that is too low:\n%s", args, err, out)
		}
	}
	if _, err := p.try("city-a", "ALTER SYSTEM SET max_locks_per_transaction = 128"); err != nil {
		t.Errorf("the rebuild has stopped the server: %v", err)
	}

	for _, args := range []string{primary, primary, "--full " + primary, primary} {
		script, out := p.startRebuild("city-a", args)
		if err := script.How(); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
		start := p.command(p.programs+"postgres", "-D", "city-a", "-c", "listen_addresses=127.0.0.1", "-c", "max_wal_senders=1")
		if err := p.network.hosts["city-a"].Do(start.Run); err == nil {
			t.Fatal("the server has started")
		}
		if copies := p.copies("city-a"); len(copies) != 1 {
			t.Fatalf("%s: found the copies %s, expected only that with the lost transaction:\n%s", args, copies, out)
		}
	}

	// A copy that has served may have rows that a reverted primary lacks.
	p.start("city-a")
	p.killServer("city-a")
	p.rebuild("city-a", "--full "+primary)
	if copies := p.copies("city-a"); len(copies) != 2 {
		t.Errorf("found the copies %s, expected another one", copies)
	}
}

// TestRebuildNoticesLostPrimary lets the host of the primary restart while the script waits for its answer. That host
// then sends nothing, so only the script can find out that the connection is gone.
func TestRebuildNoticesLostPrimary(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	p.sql("remote", "SELECT pg_promote()")
	p.sql("remote", `SET synchronous_commit = local; ALTER ROLE replicator SET search_path = public, pg_catalog;
CREATE FUNCTION public.pg_postmaster_start_time() RETURNS text RETURN pg_sleep(3600)::text`)
	script, out := p.startRebuild("city-a", "10.1.0.3:5432")
	const waiting = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
	testkit.Until(t, "the script waits", func() bool { return p.sql("remote", "SELECT count(*) "+waiting) == "1" })
	for _, command := range [][]string{
		{"nft", "add table ip off; add chain ip off out { type filter hook output priority 0; }; add rule ip off out ip daddr 10.1.0.1 drop"},
		{"ss", "--kill", "dst", "10.1.0.1"},
		{"nft", "delete table ip off"},
	} {
		if _, err := p.network.hosts["remote"].Run(t.Context(), command[0], command[1:]...); err != nil {
			t.Fatal(err)
		}
	}
	select {
	case <-script.Ended():
	case <-time.After(testkit.Timeout):
		t.Fatal("the script still waits for its primary")
	}
	if script.How() == nil {
		t.Errorf("found a success, expected an error:\n%s", out)
	}
}

// TestRebuildWithFilesOfRoot leaves entries in the data directory that its owner can't copy or delete.
func TestRebuildWithFilesOfRoot(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	const primary = "10.1.0.3:5432"
	p.sql("remote", "SELECT pg_promote()")
	for file, mode := range map[string]os.FileMode{"postgresql.auto.conf.bak": 0o600, "bak/readable": 0o644} {
		path := filepath.Join(p.dir, "city-a", file)
		entry, _, _ := strings.Cut(file, "/")
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, mode)); err != nil {
			t.Fatal(err)
		}
		for _, args := range []string{"--check " + primary, primary} {
			script, out := p.startRebuild("city-a", args)
			if err := script.How(); err == nil || !strings.Contains(out.String(), "city-a/"+entry) {
				t.Errorf("%s: found %v, expected the name %s:\n%s", args, err, entry, out)
			}
		}
		if _, err := p.try("city-a", "SELECT 1"); err != nil {
			t.Fatalf("the rebuild has stopped the server: %v", err)
		}
		if err := os.RemoveAll(filepath.Join(p.dir, "city-a", entry)); err != nil {
			t.Fatal(err)
		}
	}
	p.rebuild("city-a", primary)
}

// TestRebuildKeepsIncludedSettings gives each member a folder of settings in its data directory.
func TestRebuildKeepsIncludedSettings(t *testing.T) {
	tier.Soak(t, 10*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	for _, site := range []string{"city-a", "remote"} {
		p.run(site, "sh", "-ec", "cd $0; mkdir conf.d; echo $0 | tee conf.d/site.conf >conf.d/$0.conf", site)
	}
	p.sql("remote", "SELECT pg_promote()")
	for _, args := range []string{"10.1.0.3:5432", "--full 10.1.0.3:5432"} {
		script, out := p.startRebuild("city-a", args)
		if err := script.How(); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
		found, err := p.command("sh", "-c", "cat city-a/conf.d/*").Output()
		if err != nil || string(found) != "city-a\ncity-a\n" {
			t.Errorf("%s: found %q and %v, expected only the two files of city-a", args, found, err)
		}
	}
}

// TestRebuildIgnoresRecoveryTarget rebuilds a former primary with the settings of an earlier restore, which would promote it.
func TestRebuildIgnoresRecoveryTarget(t *testing.T) {
	tier.Soak(t, 10*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	p.sql("city-a", "ALTER SYSTEM SET recovery_target = immediate; ALTER SYSTEM SET recovery_target_action = promote")
	p.run("city-b", "sh", "-c", "printf '%s\\n' \"recovery_target_time = '2020-01-01'\" 'recovery_target_timeline = 1' >>city-b/postgresql.conf")
	p.sql("remote", "SELECT pg_promote()")
	const state = `SELECT pg_is_in_recovery(),
  concat(current_setting('recovery_target'), current_setting('recovery_target_time'), current_setting('recovery_target_timeline'))`
	for _, site := range cities {
		p.rebuild(site, "10.1.0.3:5432")
		if found := p.sql(site, state); found != "t|latest" {
			t.Fatalf("%s: found %q, expected a replica without a target", site, found)
		}
	}
	p.await("remote", "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2")
}

// TestRebuildNamesForeignTimeline has the timeline of a test copy in the archive. A rebuilt server would not start.
func TestRebuildNamesForeignTimeline(t *testing.T) {
	tier.Soak(t, 10*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	p.sql("city-a", "ALTER SYSTEM SET restore_command = 'cp ../archive/%f %p'")
	p.sql("remote", "SELECT pg_promote()")
	p.run("city-a", "sh", "-c", "mkdir archive && cp remote/pg_wal/00000002.history archive && "+
		"(cat archive/00000002.history; printf '2\\t0/F000000\\ttest\\n') >archive/00000003.history")
	for _, arguments := range []string{"--check 10.1.0.3:5432", "10.1.0.3:5432"} {
		script, out := p.startRebuild("city-a", arguments)
		if err := script.How(); err == nil || !strings.Contains(out.String(), "00000003.history") {
			t.Fatalf("%s: found %v, expected a refusal that names the timeline:\n%s", arguments, err, out)
		}
	}
	p.sql("city-a", "SELECT 1")

	p.run("city-a", "rm", "archive/00000003.history")
	p.rebuild("city-a", "10.1.0.3:5432")
	p.await("remote", "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "1")
}

// TestRebuildForgetsAnAbandonedTimeline has a replica that has learned of a promotion, but could not follow it. Then the
// former primary continues. With the history of that timeline, the replica would not start.
func TestRebuildForgetsAnAbandonedTimeline(t *testing.T) {
	tier.Soak(t, 10*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	p.sql("remote", "SELECT pg_promote()")
	p.sql("city-a", "SET synchronous_commit = local; CREATE TABLE later AS SELECT 42")
	p.sql("city-a", "CHECKPOINT")
	p.await("city-b", "SELECT count(*) FROM pg_tables WHERE tablename = 'later'", "1")
	p.run("city-b", "cp", "remote/pg_wal/00000002.history", "city-b/pg_wal/") // as its first connection to remote does

	p.rebuild("city-b", "10.1.0.1:5432")
	p.sql("city-a", "SET synchronous_commit = local; INSERT INTO later VALUES (43)")
	p.await("city-b", "SELECT count(*) FROM later", "2")
}

// TestRebuildKeepsLinkedLog copies all data to a server whose log has its own volume. The kept data needs its former log.
func TestRebuildKeepsLinkedLog(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	p.sql("remote", "SELECT pg_promote()")
	p.sql("city-a", "SET synchronous_commit = local; CREATE TABLE lost AS SELECT 42")
	p.run("city-a", p.programs+"pg_ctl", "-D", "city-a", "-m", "fast", "stop")
	p.run("city-a", "sh", "-c", "mv city-a/pg_wal volume && mkdir -m 0 volume/lost+found && ln -s ../volume city-a/pg_wal")
	p.rebuild("city-a", "--full 10.1.0.3:5432")
	if log, err := filepath.EvalSymlinks(p.dir + "/city-a/pg_wal"); err != nil || filepath.Base(log) != "volume" {
		t.Errorf("found the log in %s, %v, expected it on its volume", log, err)
	}
	if role := p.sql("city-a", "SELECT pg_is_in_recovery()"); role != "t" {
		t.Errorf("found %q, expected a replica", role)
	}
	kept := p.command(p.programs+"postgres", "--single", "-D", p.copies("city-a")[0], "-c", "synchronous_standby_names=", "postgres")
	kept.Stdin = strings.NewReader("TABLE lost\n")
	if out, err := kept.CombinedOutput(); err != nil || !strings.Contains(string(out), `"42"`) {
		t.Errorf("found %v, expected the lost row in the kept data:\n%s", err, out)
	}

	t.Log("data that an operator has moved aside keeps its log")
	p.run("city-a", p.programs+"pg_ctl", "-D", "city-a", "-m", "fast", "stop")
	p.run("city-a", "sh", "-c", "mv city-a saved && cksum saved/pg_wal/0* >sums")
	p.rebuild("city-a", "10.1.0.3:5432")
	p.run("city-a", "sh", "-c", "cksum saved/pg_wal/0* | diff sums -")
}
