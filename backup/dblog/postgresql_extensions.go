package dblog

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A server recovers without the extensions of its databases, and fails only when a statement needs one. Neither a backup
// nor a restore opens each database. So a base backup records all extensions that its host can install.

// extensionsComment begins the line of settingsFile with the result of extensionsQuery.
const extensionsComment = "# Extensions of the host: "

// extensionsQuery returns one line of JSON.
const extensionsQuery = `SELECT jsonb_agg(name ORDER BY name)
FROM (SELECT name FROM pg_catalog.pg_available_extensions() UNION SELECT extname FROM pg_catalog.pg_extension) e`

// extensionsLine returns the line that extensionWarnings reads.
func (s *stream) extensionsLine(ctx context.Context) string {
	names, err := s.value(ctx, extensionsQuery)
	if err != nil { // a warning is not worth a failed backup
		return ""
	}
	return extensionsComment + names + "\n"
}

// extensionWarnings names the extensions of a base backup that this host lacks. settings is its settingsFile.
func extensionWarnings(dir dataDirectory, settings []byte) []string {
	_, rest, _ := strings.Cut(string(settings), extensionsComment)
	line, _, _ := strings.Cut(rest, "\n")
	var names []string
	if json.Unmarshal([]byte(line), &names) != nil { // earlier base backups lack it
		return nil
	}
	server, err := (&staged{dataDirectory: dir}).postgres()
	if err != nil { // the data is for another host, or its start names the missing version
		return nil
	}
	shared := strings.TrimSpace(outputOf(filepath.Join(filepath.Dir(server), "pg_config"), "--sharedir"))
	if shared == "" {
		return []string{"the extensions of the source were not compared, because pg_config is missing beside " + server}
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		_, err := os.Stat(filepath.Join(shared, "extension", name+".control"))
		return err == nil
	})
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("this host lacks extensions that the source had (%.500s). "+
		"Statements fail in each database that uses them: install their packages", strings.Join(names, ", "))}
}
