package backup

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestDamagedBaseBackup damages the latest base backup. The restore names it, and the suggested option restores the same
// state from the base backup before it.
func TestDamagedBaseBackup(t *testing.T) {
	tier.System(t)
	t.Parallel()
	p := createPostgreSQL(t)
	b := newBackup(t)
	b.stream(p, true)
	b.base()
	packs := func() []string {
		all, err := filepath.Glob(b.dir + "/vault/stock/base/p*")
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	first := packs()
	p.sql("INSERT INTO stock.t (v) SELECT 1 FROM generate_series(1, 100000)")
	b.base()
	p.sql(insert)
	b.wait()
	latest := slices.DeleteFunc(packs(), func(path string) bool { return slices.Contains(first, path) })
	if len(latest) == 0 {
		t.Fatal("the latest base backup has no data of its own")
	}
	err := os.WriteFile(filepath.Join(b.dir, "pharos.yaml"), []byte(`
node: {name: edge-a1, roles: [dns, probe, replicate]}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault}}
datasets: {stock: {from: {database: stock}, to: vault}}
databases: {stock: {engine: postgresql, members: [{site: local, dsn_file: none.dsn, backup_dsn_file: none.dsn}]}}
`), 0o600)
	for _, path := range latest {
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		t.Fatal(err)
	}
	n := nodeIn(t, b.dir)
	out, err := n.restore("stock", "--to", "damaged")
	hint := regexp.MustCompile(`recovery point [-0-9: ]+: base\.tar: damaged at the target[^\n]*\n.* --base "([^"]+)"`).FindStringSubmatch(out)
	if err == nil || hint == nil {
		t.Fatalf("found %q, expected the name of the damaged base backup and the option --base", out)
	}
	restored := newPostgreSQL(t)
	if out, err := n.restore("stock", "--base", hint[1], "--to", filepath.Join(restored.dir, "data")); err != nil || !strings.Contains(out, "could not be verified") { // there is no state
		t.Fatalf("%v: %s", err, out)
	}
	restored.start()
	if got := restored.sql("SELECT count(*) FROM stock.t"); got != "100001" {
		t.Errorf("restored %s rows, want 100001", got)
	}
}

// TestLogWithoutPharos reads the log with the documented commands, and compares it with that of the server.
func TestLogWithoutPharos(t *testing.T) {
	tier.System(t)
	t.Parallel()
	p := createPostgreSQL(t)
	b := newBackup(t)
	b.stream(p, true)
	p.sql(insert)
	segment, end := p.sql("SELECT pg_walfile_name(pg_current_wal_lsn())"), p.sql("SELECT ((pg_current_wal_lsn() - '0/0') % (16 << 20))::int")
	b.wait()
	streams, err := filepath.Glob(b.dir + "/vault/stock/log/*-00000001")
	number, numberErr := strconv.ParseUint(segment[16:], 16, 64)
	if err = errors.Join(err, numberErr); err != nil || len(streams) != 1 {
		t.Fatal(streams, err)
	}
	names := strings.NewReplacer("/srv/vault/shopdb/log/68D94D3B2F0A1C5E-00000001", streams[0], "dataset=shopdb", "dataset=stock", "/etc/pharos", b.dir, "/tmp", b.dir,
		"000000010000000000000003", segment, "skip=3", fmt.Sprint("skip=", number))
	commands := names.Replace(documented(t, "recovery.md", "log without Pharos")) + "cmp --bytes " + end + " " + b.dir + "/" + segment + " " + p.dir + "/data/pg_wal/" + segment
	if out, err := exec.Command("bash", "-ec", commands).CombinedOutput(); err != nil {
		t.Errorf("%s: %v: %s", commands, err, out)
	}
	pieces, err := filepath.Glob(streams[0] + "/*")
	if err == nil {
		err = os.Link(pieces[0], streams[0]+"/0000000000000000-0000000000000001")
	}
	if err != nil {
		t.Fatal(err)
	}
	const want = "0000000000000000-0000000000000001 is forged or damaged"
	if out, _ := exec.Command("bash", "-ec", commands).CombinedOutput(); !strings.Contains(string(out), want) {
		t.Errorf("with a piece under another name: found %q, expected %q", out, want)
	}
}
