package database

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// MariaDBLogObstacles returns the settings with which the binary log may not restore a database exactly.
func MariaDBLogObstacles(version, format string, filtered bool) (list []words.Obstacle) {
	var major, minor int
	if _, _ = fmt.Sscanf(version, "%d.%d", &major, &minor); major*100+minor < 1011 {
		list = append(list, words.NewObstacle(fmt.Sprintf("found MariaDB %s, expected 10.11 or newer", version), "upgrade the server"))
	}
	if format != "ROW" {
		list = append(list, words.NewObstacle(fmt.Sprintf("found binlog_format = %s, expected ROW", format),
			"set it in the configuration. Then restart the server, or run SET GLOBAL binlog_format = 'ROW' and reconnect the clients"))
	}
	if filtered {
		list = append(list, words.NewObstacle("the binary log leaves out databases: remove binlog_do_db and binlog_ignore_db", "restart the server afterwards"))
	}
	return list
}

// backupSettingsMariaDB returns the obstacles of backups, but for privileges.
func backupSettingsMariaDB(ctx context.Context, s session) ([]words.Obstacle, error) {
	r, err := one(s.query(ctx, "SELECT @@version AS version, @@global.binlog_format AS format"))
	if err != nil {
		return nil, err
	}
	logs, err := s.query(ctx, "SHOW MASTER STATUS")
	list := MariaDBLogObstacles(r["version"], r["format"], len(logs) > 0 && logs[0]["Binlog_Do_DB"]+logs[0]["Binlog_Ignore_DB"] != "")
	if err == nil && len(logs) == 0 {
		list = append(list, words.NewObstacle("the server has no binary log", "set log_bin, and restart it"))
	}
	return list, err
}

var mariaGrant = regexp.MustCompile(`GRANT (.*) ON \*\.\*`)

func checkBackupMariaDB(ctx context.Context, dsn string) ([]words.Obstacle, error) {
	plain, err := openMariaDB(ctx, dsn)
	if err != nil {
		return nil, connectError(ctx, err)
	}
	s := classified{plain}
	defer s.close()
	needed := strings.Split(mariaGrant.FindStringSubmatch(script("mariadb-backup.sql"))[1], ", ")
	missing, grant, err := missingPrivileges(ctx, s, needed)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		return []words.Obstacle{words.NewObstacle("privilege missing", "run "+grant+" on the primary")}, nil
	}
	return backupSettingsMariaDB(ctx, s)
}
