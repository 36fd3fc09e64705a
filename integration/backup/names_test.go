package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestDatabaseNamesAreNoOptions has databases whose names look like an option of mariadb-dump, and like the position in
// its output, whose file is an argument of mariadb-binlog.
func TestDatabaseNamesAreNoOptions(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m := createMariaDB(t)
	victim := filepath.Join(m.dir, "victim")
	for _, name := range []string{"--result-file=" + victim, "\nCHANGE MASTER TO MASTER_LOG_FILE='-V', MASTER_LOG_POS=4;"} {
		m.sql("CREATE DATABASE `" + name + "`; CREATE TABLE `" + name + "`.t (n INT)")
	}
	b := newBackup(t)
	t.Cleanup(func() {
		if _, err := os.Stat(victim); err == nil {
			t.Errorf("the backup wrote the file %s", victim)
		}
	})
	b.stream(m, true)
	restored := m.restored(b, b.base(), time.Time{})
	if got := restored.sql("SELECT count(*) FROM information_schema.tables WHERE table_name = 't'"); got != "3" {
		t.Errorf("restored the tables of %s databases, want 3", got)
	}
}
