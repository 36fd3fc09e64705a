package database

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// PostgreSQLLogObstacles returns the settings with which base backups or restores would fail. show returns a setting.
func PostgreSQLLogObstacles(show func(name string) (string, error)) (list []words.Obstacle, err error) {
	const oldest = 15
	text, err := show("server_version_num")
	if err != nil {
		return nil, err
	}
	if version, _ := strconv.Atoi(text); version/10000 < oldest {
		list = append(list, words.NewObstacle(fmt.Sprintf("found PostgreSQL %d, expected version %d or later", version/10000, oldest), "upgrade the server"))
	}
	for _, want := range [][2]string{{"wal_segment_size", "16MB"}, {"wal_block_size", "8192"}} {
		size, err := show(want[0])
		if err != nil {
			return nil, err
		}
		if size != want[1] {
			list = append(list, words.NewObstacle(fmt.Sprintf("found %s = %s, expected %s", want[0], size, want[1]), "move the data to a server with the default"))
		}
	}
	return list, nil
}

// NamesStandby reports whether a value of synchronous_standby_names matches the standby with a name.
func NamesStandby(names, standby string) bool {
	for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return strings.ContainsRune(`(,)" `, r) }) {
		if name == "*" || strings.EqualFold(name, standby) {
			return true
		}
	}
	return false
}

// pgSenders finds a server that sends its log to nobody.
const pgSenders = `
SELECT 'the server sends no log to replicas and backups' AS cause, 'set wal_level = replica and max_wal_senders = 10, and restart the server' AS next
WHERE current_setting('wal_level') = 'minimal' OR current_setting('max_wal_senders') = '0'`

const pgBackupObstacles = pgSenders + `
UNION ALL
SELECT 'privilege missing', format('run ALTER ROLE %I REPLICATION on the primary', rolname)
FROM pg_roles WHERE rolname = current_user AND NOT rolreplication AND NOT rolsuper
UNION ALL
SELECT 'max_slot_wal_keep_size is unlimited, so that a backup can fill the disk while no node runs', 'set it, for example to 20GB, and reload the server'
WHERE current_setting('max_slot_wal_keep_size', true) = '-1'`

// listObstacles runs a query that returns the cause and the next step of obstacles.
func listObstacles(ctx context.Context, s session, query string) ([]words.Obstacle, error) {
	rows, err := s.query(ctx, query)
	return words.Each(rows, func(r row) words.Obstacle { return words.NewObstacle(r["cause"], r["next"]) }), err
}

// backupSettingsPostgreSQL returns the obstacles of backups.
func backupSettingsPostgreSQL(ctx context.Context, s session) ([]words.Obstacle, error) {
	show := func(name string) (string, error) {
		r, err := one(s.query(ctx, "SHOW "+name))
		return r[name], err
	}
	list, err := PostgreSQLLogObstacles(show)
	if err != nil {
		return nil, err
	}
	names, err := show("synchronous_standby_names")
	if err != nil {
		return nil, err
	}
	if NamesStandby(names, "*") {
		list = append(list, words.NewObstacle("synchronous_standby_names has *, so that commits would wait for the store", "name the standbys in it, and reload the server"))
	}
	others, err := listObstacles(ctx, s, pgBackupObstacles)
	return append(list, others...), err
}

func checkBackupPostgreSQL(ctx context.Context, dsn string) ([]words.Obstacle, error) {
	s, err := openPostgreSQL(ctx, dsn)
	if err != nil {
		return nil, connectError(ctx, err)
	}
	defer s.close()
	list, err := backupSettingsPostgreSQL(ctx, classified{s})
	if err != nil || len(list) > 0 {
		return list, err
	}
	cfg, err := ParsePostgreSQL(dsn)
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	cfg.RuntimeParams["replication"] = "true" // pg_hba.conf has other lines for it
	stream, err := dialPostgreSQL(ctx, cfg)
	if err != nil {
		return nil, connectError(ctx, err)
	}
	stream.close()
	return nil, nil
}
