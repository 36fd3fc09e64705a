package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/policy/words"
)

// mariaPrivileges are the privileges that a change of roles needs.
var mariaPrivileges = []string{
	"RELOAD", "PROCESS", "SLAVE MONITOR", "BINLOG MONITOR", "REPLICATION SLAVE ADMIN", "REPLICATION MASTER ADMIN", "READ_ONLY ADMIN", "CONNECTION ADMIN",
}

// mariaFilters are the columns of SHOW ALL SLAVES STATUS with the filters of replication.
var mariaFilters = []string{
	"Replicate_Do_DB", "Replicate_Ignore_DB", "Replicate_Do_Table", "Replicate_Ignore_Table", "Replicate_Wild_Do_Table", "Replicate_Wild_Ignore_Table",
	"Replicate_Do_Domain_Ids", "Replicate_Ignore_Domain_Ids",
}

var noReplicationAccount = words.NewObstacle("this node has no account for replication",
	"add the line replication to credentials_file, or a second line to admin_dsn_file: MASTER_USER = '…', MASTER_PASSWORD = '…'")

// obstacles returns the obstacles to a change of the server's role.
func (c mariaControl) obstacles(ctx context.Context, sources []row) ([]words.Obstacle, error) {
	list, err := c.privileges(ctx, len(sources) > 0)
	if err != nil {
		return nil, err
	}
	gaps, err := c.fenceGaps(ctx)
	if err != nil {
		return nil, err
	}
	list = append(list, gaps...)
	settings, err := serverObstacles(ctx, c)
	if err != nil {
		return nil, err
	}
	list = append(list, settings...)
	quotas, err := c.quotas(ctx)
	if err != nil {
		return nil, err
	}
	list = append(list, quotas...)
	if c.replication == "" {
		list = append(list, noReplicationAccount)
	}
	return append(list, sourceObstacles(sources)...), nil
}

var mariaQuota = regexp.MustCompile(`MAX_\w+_PER_HOUR`)

// quotas returns the limits of this account that could be reached in the middle of a run.
func (c mariaControl) quotas(ctx context.Context) (list []words.Obstacle, err error) {
	rows, err := c.query(ctx, "SHOW GRANTS")
	for _, r := range rows {
		for column, grant := range r {
			user, host, _ := strings.Cut(strings.TrimPrefix(column, "Grants for "), "@")
			for _, limit := range mariaQuota.FindAllString(grant, -1) {
				list = append(list, words.NewObstacle("the account has the limit "+limit+", which a run could reach",
					fmt.Sprintf("run ALTER USER %s@%s WITH %s 0 on the primary", mariaString(user), mariaString(host), limit)))
			}
		}
	}
	return list, err
}

// serverObstacles returns the obstacles in the settings of a server.
func serverObstacles(ctx context.Context, s session) (list []words.Obstacle, err error) {
	r, err := one(s.query(ctx, "SELECT @@log_bin AND @@log_slave_updates AS complete, @@wsrep_on AS galera"))
	if err != nil {
		return nil, err
	}
	if r["complete"] != "1" {
		list = append(list, words.NewObstacle("the binary log lacks replicated changes, so that no member could follow this server", "set log_bin and log_slave_updates, and restart it"))
	}
	if r["galera"] == "1" {
		list = append(list, words.NewObstacle("Galera controls this server, which is not supported", "set wsrep_on = OFF, and restart it").VitalIf(true))
	}
	return list, nil
}

// sourceObstacles returns the obstacles in the replication of a replica.
func sourceObstacles(sources []row) []words.Obstacle {
	var list []words.Obstacle
	if len(sources) > 1 || len(sources) == 1 && sources[0]["Connection_name"] != "" {
		list = append(list, words.NewObstacle("the server has a named connection to a primary, which a promotion would not end",
			"let it apply its log, then remove it with STOP SLAVE 'NAME'; RESET SLAVE 'NAME' ALL. Use only the connection without a name").VitalIf(true))
	}
	for _, r := range sources {
		for _, filter := range mariaFilters {
			if r[filter] != "" {
				list = append(list, words.NewObstacle(fmt.Sprintf("the replica lacks data because of %s = %s", strings.ToLower(filter), r[filter]), "remove the filter, and copy the server again"))
			}
		}
	}
	return list
}

// privileges returns the obstacle that this account lacks privileges, if it does.
func (c mariaControl) privileges(ctx context.Context, mayBeReplica bool) ([]words.Obstacle, error) {
	missing, grant, err := missingPrivileges(ctx, c, mariaPrivileges)
	if len(missing) == 0 {
		return nil, err
	}
	if mayBeReplica { // it would be an errant transaction
		grant = "SET STATEMENT sql_log_bin = 0 FOR " + grant
	}
	promotes := func(name string) bool { return name != "PROCESS" && name != "CONNECTION ADMIN" } // only a fence needs these
	return []words.Obstacle{words.NewObstacle("privilege missing", "run "+grant).VitalIf(slices.ContainsFunc(missing, promotes))}, nil
}

// missingPrivileges returns those of some global privileges that this account lacks, and the statement that grants them.
func missingPrivileges(ctx context.Context, s session, needed []string) (missing []string, grant string, err error) {
	rows, err := s.query(ctx, `
SELECT privilege_type AS name, grantee FROM information_schema.user_privileges
WHERE grantee = concat("'", replace(current_user(), '@', "'@'"), "'")`)
	if err != nil || len(rows) == 0 {
		return nil, "", err
	}
	missing = slices.DeleteFunc(slices.Clone(needed), func(name string) bool {
		return slices.ContainsFunc(rows, func(r row) bool { return r["name"] == name })
	})
	return missing, fmt.Sprintf("GRANT %s ON *.* TO %s", strings.Join(missing, ", "), rows[0]["grantee"]), nil
}

// fenceGaps returns the ways to write to a fenced server: exempt accounts and events, and a restart.
func (c mariaControl) fenceGaps(ctx context.Context) ([]words.Obstacle, error) {
	return c.listed(ctx, "fence_gaps", "the fence has gaps that are not visible")
}

// listed returns the obstacles from a function of mariadb.sql. Each line of its result is "cause: next step".
func (c mariaControl) listed(ctx context.Context, function, ifMissing string) ([]words.Obstacle, error) {
	const install = "run deploy/databases/mariadb.sql"
	r, err := one(c.query(ctx, "SELECT pharos."+function+"() AS list"))
	if e, is := errors.AsType[*mysql.MySQLError](err); is && (e.Number == 1305 || e.Number == 1370) { // there is no such function, or no privilege
		return []words.Obstacle{words.NewObstacle(ifMissing, install)}, nil
	}
	if err != nil || r["list"] == "" {
		return nil, err
	}
	return words.Each(strings.Split(r["list"], "\n"), func(line string) words.Obstacle {
		cause, next, _ := strings.Cut(line, ": ")
		return words.NewObstacle(cause, cmp.Or(next, install))
	}), nil
}
