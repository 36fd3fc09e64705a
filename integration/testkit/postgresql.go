package testkit

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strconv"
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

// AwaitOrphans waits until no process of PostgreSQL works in a data directory, which need not exist.
// The processes of a killed server outlive their parent for a moment. Meanwhile they can change files,
// and a new server exits because they hold its shared memory.
func AwaitOrphans(t TB, dataDir string) {
	t.Helper()
	data, err := os.Stat(dataDir)
	if err != nil {
		return
	}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		name, _ := os.ReadFile(process + "/comm") // it may have ended
		cwd, _ := os.Stat(process + "/cwd")
		if string(name) == "postgres\n" && os.SameFile(cwd, data) {
			pid, _ := strconv.Atoi(filepath.Base(process))
			Eventually(t, Gone(pid))
		}
	}
}
