package database

import (
	"context"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Folder is former data that a rebuild script has kept on the host of a server.
type Folder struct {
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
}

const (
	keptInterval = 10 * time.Second // between two readings of the folders
	maxFolders   = 10               // they travel in each report of a node
	maxPath      = 200
)

// kept returns the folders that the function pharos.kept_folders lists. Each line of its result has a size and a
// path. They are housekeeping, so a failure leaves the list as it was.
func (s *Server) kept(ctx context.Context) []Folder {
	if time.Since(s.listed) < keptInterval {
		return s.folders
	}
	s.listed = time.Now()
	if r, _ := one(s.session.query(ctx, s.engine.protocol.listsFolders)); r["installed"] != "1" {
		return s.folders
	}
	if r, err := one(s.session.query(ctx, "SELECT pharos.kept_folders() AS list")); err == nil {
		s.folders = parseFolders(r["list"])
	}
	return s.folders
}

func parseFolders(list string) (folders []Folder) {
	for line := range strings.Lines(list) {
		size, path, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		printable := len(path) <= maxPath && !strings.ContainsFunc(path, unicode.IsControl)
		if n, err := strconv.ParseInt(size, 10, 64); err == nil && printable && len(folders) < maxFolders {
			folders = append(folders, Folder{path, n})
		}
	}
	return folders
}

// These queries report whether the account can call pharos.kept_folders. PostgreSQL would log each failed call.
const (
	pgListsFolders = `
SELECT count(*) AS installed FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
WHERE nspname = 'pharos' AND proname = 'kept_folders' AND has_schema_privilege(n.oid, 'usage') AND has_function_privilege(p.oid, 'execute')`
	mariaListsFolders = `SELECT count(*) AS installed FROM information_schema.routines WHERE routine_schema = 'pharos' AND routine_name = 'kept_folders'`
)
