package testkit

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
)

// PostgreSQL returns the folder with the programs of PostgreSQL: that in $PHAROS_POSTGRESQL, or that of
// Debian's newest installed version.
func PostgreSQL(t TB) (bin string) {
	t.Helper()
	if bin = os.Getenv("PHAROS_POSTGRESQL"); bin != "" {
		return bin
	}
	return "/usr/lib/postgresql/" + PostgreSQLVersion(t) + "/bin"
}

// PostgreSQLVersion returns the major version of Debian's newest installed PostgreSQL, as in its paths.
func PostgreSQLVersion(t TB) string {
	t.Helper()
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // the pattern is valid
	if len(servers) == 0 {
		t.Fatalf("found no server in /usr/lib/postgresql, expected Debian's package postgresql")
	}
	newest := slices.MaxFunc(servers, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
	return filepath.Base(filepath.Dir(filepath.Dir(newest)))
}
