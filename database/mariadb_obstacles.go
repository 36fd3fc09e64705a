package database

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"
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

var errNoReplicationAccount = errors.New("admin_dsn_file has no account for replication: add a second line, MASTER_USER = '…', MASTER_PASSWORD = '…'")

// obstacles returns a text for each obstacle to a change of the server's role.
func (c mariaControl) obstacles(ctx context.Context, sources []row) ([]string, error) {
	list, err := c.privileges(ctx)
	if err != nil {
		return nil, err
	}
	gaps, err := c.fenceGaps(ctx)
	if err != nil {
		return nil, err
	}
	list = append(list, gaps...)
	r, err := one(c.query(ctx, "SELECT @@log_bin AND @@log_slave_updates AS complete, @@wsrep_on AS galera"))
	if err != nil {
		return nil, err
	}
	if r["complete"] != "1" {
		list = append(list, "the binary log lacks replicated changes, so that no member could follow this server: set log_bin and log_slave_updates, and restart it")
	}
	if r["galera"] == "1" {
		list = append(list, "Galera controls this server: this is not supported yet")
	}
	if c.replication == "" {
		list = append(list, errNoReplicationAccount.Error())
	}
	if len(sources) > 1 || len(sources) == 1 && sources[0]["Connection_name"] != "" {
		list = append(list, "the server has a named connection to a primary: use only the one without a name")
	}
	for _, r := range sources {
		for _, filter := range mariaFilters {
			if r[filter] != "" {
				list = append(list, fmt.Sprintf("the replica lacks data because of %s = %s: remove the filter, and copy the server again", strings.ToLower(filter), r[filter]))
			}
		}
	}
	return list, nil
}

// privileges returns the obstacle that this account lacks privileges, if it does.
func (c mariaControl) privileges(ctx context.Context) ([]string, error) {
	rows, err := c.query(ctx, `
SELECT privilege_type AS name, grantee FROM information_schema.user_privileges
WHERE grantee = concat("'", replace(current_user(), '@', "'@'"), "'")`)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	missing := slices.DeleteFunc(slices.Clone(mariaPrivileges), func(name string) bool {
		return slices.ContainsFunc(rows, func(r row) bool { return r["name"] == name })
	})
	if len(missing) == 0 {
		return nil, nil
	}
	return []string{fmt.Sprintf("privilege missing: run GRANT %s ON *.* TO %s", strings.Join(missing, ", "), rows[0]["grantee"])}, nil
}

// fenceGaps returns the ways to write to a fenced server: exempt accounts and events, and a restart.
func (c mariaControl) fenceGaps(ctx context.Context) ([]string, error) {
	r, err := one(c.query(ctx, "SELECT pharos.fence_gaps() AS list"))
	if e, is := errors.AsType[*mysql.MySQLError](err); is && (e.Number == 1305 || e.Number == 1370) { // there is no such function, or no privilege
		return []string{"the fence has gaps that are not visible: run deploy/databases/mariadb.sql"}, nil
	}
	if err != nil || r["list"] == "" {
		return nil, err
	}
	return strings.Split(r["list"], "\n"), nil
}
