package dblog

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// markRestore returns the statement that gives restored data a new identity. Nothing else shows that the data of a server
// was replaced: its ID stays, file names and GTIDs repeat, and a log outside of the data directory even continues.
func markRestore() string {
	return "CREATE OR REPLACE TABLE mysql.pharos_restore (n INT) ENGINE = Aria COMMENT = '" + newRestoreID() + "'"
}

func newRestoreID() string { return rand.Text()[:12] }

var validRestoreID = regexp.MustCompile(`^[A-Z2-7]{12}$`)

// identified returns a copy of m with the ID of the last restore of the server's data. That ID is a part of the name of
// each stream, so the log of restored data never continues the stored log.
func (m *mariaDB) identified(ctx context.Context, client *sql.DB) (*mariaDB, error) {
	found, err := list(ctx, client, "SELECT table_comment FROM information_schema.tables WHERE table_schema = 'mysql' AND table_name = 'pharos_restore'")
	own := *m
	own.restoreID = strings.Join(found, "")
	if len(found) > 0 && !validRestoreID.MatchString(own.restoreID) {
		return nil, fmt.Errorf("found the comment %.80q of the table mysql.pharos_restore, expected the ID of a restore", own.restoreID)
	}
	return &own, err
}

// serverOf returns the part of the name of a stream that identifies a server and its data.
func serverOf(stream string) string {
	_, rest, _ := strings.Cut(stream, "-")
	server, _, _ := strings.Cut(rest, "-")
	return server
}

// laterStream returns the first stored stream after the current stream, or "".
func (b *binlog) laterStream(ctx context.Context) (string, error) {
	for p, err := range b.Log.later(ctx, b.stream) {
		if err != nil || p.Stream != linkStream(b.stream) {
			return p.Stream, err
		}
	}
	return "", nil
}

// lastRestoreID returns the ID of the restore from which the stored log comes, or "".
func (b *binlog) lastRestoreID() string {
	_, id, _ := strings.Cut(serverOf(b.Last.Position), ".")
	return id
}

// noteBranch returns the result of find, and reports a gap that a restore has caused.
func (b *binlog) noteBranch(found error) error {
	if errors.Is(found, ErrGap) && !b.AfterGap && b.lastRestoreID() != b.restoreID {
		b.branched()
	}
	return found
}
