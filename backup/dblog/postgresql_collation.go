package dblog

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
)

// A restore to a directory starts no server that could compare the versions of collations. The GNU C
// library has one version for all of them, so a base backup records it, and the restore asks its host.

// collationsComment begins the line of settingsFile with the result of collationsQuery.
const collationsComment = "# Versions of the C library by database: "

// collationsQuery returns one line of JSON. The collations C and POSIX have no version.
const collationsQuery = `SELECT coalesce(jsonb_object_agg(datname, datcollversion), '{}') FROM pg_catalog.pg_database
WHERE datlocprovider = 'c' AND datcollversion IS NOT NULL AND ` + database.PostgreSQLApplication

// collationsLine returns the line that collationWarnings reads.
func (s *stream) collationsLine(ctx context.Context) string {
	versions, err := s.value(ctx, collationsQuery)
	if err != nil { // a warning is not worth a failed backup
		return ""
	}
	return collationsComment + versions + "\n"
}

// collationWarnings names the databases in a settingsFile that this host may sort differently.
func collationWarnings(settings []byte) []string {
	_, line, _ := strings.Cut(string(settings), collationsComment)
	var versions map[string]string
	if json.Unmarshal([]byte(line), &versions) != nil { // earlier base backups lack it
		return []string{"the base backup lacks the version of its collations: if PostgreSQL warns of a mismatch, run REINDEX DATABASE before clients write"}
	}
	if len(versions) == 0 {
		return nil
	}
	own := strings.TrimPrefix(strings.TrimSpace(outputOf("getconf", "GNU_LIBC_VERSION")), "glibc ")
	maps.DeleteFunc(versions, func(_, version string) bool { return version == own })
	if len(versions) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(versions))
	return []string{fmt.Sprintf("the base backup has the collations of glibc %s, but this host has %s. "+
		"A server here can miss rows and accept duplicate keys: rebuild the indexes of database %s with REINDEX DATABASE",
		versions[names[0]], cmp.Or(own, "an unknown version"), strings.Join(names, ", "))}
}
