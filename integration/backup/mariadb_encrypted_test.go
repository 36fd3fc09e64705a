package backup

import (
	"fmt"
	"os"
	"strings"
	"testing"

	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication"
)

// TestMariaDBEncryptedFiles restores the files of a server that encrypts its data at rest, to a directory and to a place.
func TestMariaDBEncryptedFiles(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, target, b := createMariaDB(t), newMariaDB(t), newBackup(t)
	keys := m.dir + "/keys"
	m.run("sh", "-c", "echo '1;"+strings.Repeat("ab", 32)+"' >keys")
	encrypting := []string{
		"--plugin-load-add=file_key_management", "--file-key-management-filename=" + keys,
		"--innodb-encrypt-tables=ON", "--innodb-encrypt-log", "--aria-encrypt-tables", "--encrypt-binlog",
	}
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
	m.restartWith(encrypting...)
	m.sql("USE stock; CREATE TABLE secret (n INT); CREATE TABLE aria (n INT) ENGINE Aria; INSERT INTO secret VALUES (1); INSERT INTO aria VALUES (1)")
	b.stream(m, true)
	point := b.base()
	p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
	m.sql("INSERT INTO stock.secret VALUES (2)")
	b.wait()
	at := m.moment()
	var c replication.Choice
	testkit.Eventually(t, func() error {
		choices, err := replication.Choose(t.Context(), []replication.Dataset{p.dataset}, at)
		if err == nil {
			c = choices[0]
		}
		return err
	})
	p.stop()

	const rows = "SELECT (SELECT count(*) FROM stock.secret), (SELECT count(*) FROM stock.aria)"
	restored, _ := b.restoreDirectory(point)
	if got := restored.sql(rows); got != "2\t1" || b.method != "mariadb-backup" {
		t.Errorf("%s: found %q, expected all rows", b.method, got)
	}

	// The option files of this host name no keys, and only the usual data directory.
	obstacles := p.dataset.InspectDestination("/var/lib/mysql").Obstacles(c)
	if !strings.Contains(fmt.Sprint(obstacles), keys) {
		t.Errorf("found %v, expected an obstacle that names %s", obstacles, keys)
	}
	place := p.dataset.InspectDestination(target.dir + "/data")
	obstacles, warnings := place.Obstacles(c), place.Warnings(c)
	if len(obstacles) > 0 || !strings.Contains(fmt.Sprint(warnings), keys) {
		t.Errorf("found %v and %q, expected only a warning that names %s", obstacles, warnings, keys)
	}
	target.kill()
	if err := os.RemoveAll(target.dir + "/data"); err != nil {
		t.Fatal(err)
	}
	p.install(c)
	target.restartWith(encrypting...)
	if got := target.sql(rows); got != "2\t1" {
		t.Errorf("found %q at the place, expected all rows", got)
	}
}
