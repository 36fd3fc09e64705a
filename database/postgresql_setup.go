package database

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/md5"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/user"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/policy/words"
)

// pgInstaller is the session of a superuser in database postgres.
type pgInstaller struct{ session }

func installPostgreSQL(ctx context.Context, dsn, member string) (installer, string, error) {
	if dsn == "" { // the driver reads the other variables of libpq, and finds the socket
		_, port, _ := net.SplitHostPort(member)
		dsn = formatConninfo([]setting{{"user", cmp.Or(os.Getenv("PGUSER"), "postgres")}, {"port", cmp.Or(os.Getenv("PGPORT"), port)}})
	}
	cfg, err := ParsePostgreSQL(dsn)
	if err != nil {
		return nil, "", &Error{InvalidDSN, err}
	}
	cfg.Database = "postgres"
	var s *pgSession
	dial := func() { s, err = dialPostgreSQL(ctx, cfg) }
	if strings.HasPrefix(cfg.Host, "/") {
		asUser(cfg.User, dial)
	} else {
		dial()
	}
	if err != nil {
		return nil, "", err
	}
	r, err := one(classified{s}.query(ctx, "SELECT pg_is_in_recovery() AS replica, current_setting('is_superuser') AS super"))
	switch {
	case err != nil:
	case r["replica"] == "t":
		err = ErrReplica
	case r["super"] != "on":
		err = &Error{PrivilegeMissing, fmt.Errorf("%s is no superuser", cfg.User)}
	default:
		return pgInstaller{classified{s}}, fmt.Sprintf("%s at %s, port %d", cfg.User, cfg.Host, cfg.Port), nil
	}
	s.close()
	return nil, "", err
}

// asUser lets root call a function as another Unix user, if that exists. Peer authentication accepts only the user with the
// name of the role, who could often neither read the configuration nor write the files.
func asUser(name string, f func()) {
	if u, err := user.Lookup(name); err == nil && os.Geteuid() == 0 {
		uid, _ := strconv.Atoi(u.Uid)
		const unchanged = ^uintptr(0)
		runtime.LockOSThread() // the raw call changes only this thread
		defer runtime.UnlockOSThread()
		_, _, _ = unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged) // after a failure, the server rejects root
		defer unix.RawSyscall(unix.SYS_SETRESUID, unchanged, 0, unchanged)                // the real user is root
	}
	f()
}

func (pgInstaller) script(p Purpose) string {
	if p == Admin {
		return script("postgresql.sql") // it has the account for replication too
	}
	return script("postgresql-" + string(p) + ".sql")
}

var scramHash = regexp.MustCompile(`^SCRAM-SHA-256\$(\d+):([^$]+)\$`)

func (s pgInstaller) account(ctx context.Context, user string) (string, func(string) bool, error) {
	r, err := one(s.query(ctx, "SELECT quote_ident(name) AS quoted, rolname, rolpassword FROM (VALUES ("+pgLiteral(user)+")) n(name) LEFT JOIN pg_authid ON rolname = name"))
	if err != nil || r["rolname"] == "" {
		return r["quoted"], nil, err
	}
	return r["quoted"], func(password string) bool {
		hash := r["rolpassword"]
		if m := scramHash.FindStringSubmatch(hash); m != nil {
			rounds, _ := strconv.Atoi(m[1])
			salt, _ := base64.StdEncoding.DecodeString(m[2])
			return hash == scram(password, salt, rounds)
		}
		return hash == "" && password == "" || hash == fmt.Sprintf("md5%x", md5.Sum([]byte(password+user))) // a certificate needs none
	}, nil
}

// scram returns the stored form of a password (RFC 5802, section 3).
func scram(password string, salt []byte, rounds int) string {
	salted, _ := pbkdf2.Key(sha256.New, password, salt, rounds, sha256.Size) // it fails only for other lengths
	key := func(name string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored, text := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", rounds, text(salt), text(stored[:]), text(key("Server Key")))
}

// secret returns a hash, because the server may log the statement.
func (pgInstaller) secret(password string) string {
	const rounds = 4096 // the default of the server
	return "'" + scram(password, []byte(rand.Text()), rounds) + "'"
}

// pgOwners lists the owners of databases. unsafe is a role with which an owner could become a superuser: by SET ROLE, through
// the files of the server, or before version 16 by granting itself access to them.
const pgOwners = `
SELECT quote_ident(datname) AS database, quote_ident(rolname) AS owner, rolsuper AS super, (
  SELECT min(s.rolname::text) FROM pg_roles s WHERE pg_has_role(r.oid, s.oid, 'member') AND (s.rolsuper
    OR s.rolname IN ('pg_execute_server_program', 'pg_read_server_files', 'pg_write_server_files')
    OR s.rolcreaterole AND current_setting('server_version_num')::int < 160000)) AS unsafe
FROM ` + pgApplications + ` d JOIN pg_roles r ON r.oid = datdba ORDER BY 1`

// expand replaces the example of an owner by the real owners. Only they can close a database. It also adds the roles of newer versions.
func (s pgInstaller) expand(ctx context.Context, statement, admin string) (list []string, _ error) {
	if strings.HasPrefix(statement, "GRANT pg_monitor, ") {
		roles, err := s.query(ctx, "SELECT rolname FROM pg_roles WHERE rolname = 'pg_use_reserved_connections'") // since version 16
		return append([]string{statement}, words.Each(roles, func(r row) string { return "GRANT " + r["rolname"] + " TO " + admin })...), err
	}
	if !strings.HasPrefix(statement, "GRANT shop TO ") {
		return []string{statement}, nil
	}
	rows, err := s.query(ctx, pgOwners)
	for _, r := range rows {
		takeOver := "ALTER DATABASE " + r["database"] + " OWNER TO " + admin
		grant := "/* to fence it, the account can read, change and drop all that this owner has */ GRANT " + r["owner"] + " TO " + admin
		switch {
		case r["owner"] == admin:
		case r["super"] == "t":
			list = append(list, "/* to fence it, the account takes this database from a superuser, and can drop it */ "+takeOver)
		case r["unsafe"] != "":
			return nil, fmt.Errorf("%s owns the database %s and can become a superuser through the role %s, so %s could too: "+
				"revoke that role or its CREATEROLE, or give the database another owner", r["owner"], r["database"], r["unsafe"], admin)
		case !slices.Contains(list, grant):
			list = append(list, grant)
		}
	}
	return list, err
}

// run commits all statements or none. The commit does not wait for a synchronous replica, which may need these accounts first.
func (s pgInstaller) run(ctx context.Context, statements []string) error {
	for _, statement := range slices.Concat([]string{"BEGIN", "SET LOCAL synchronous_commit = local"}, statements, []string{"COMMIT"}) {
		if _, err := s.query(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

func (s pgInstaller) settings(ctx context.Context, d Config, purposes []Purpose) ([]words.Obstacle, error) {
	var list []words.Obstacle
	var all error
	add := func(found []words.Obstacle, err error) { list, all = append(list, found...), errors.Join(all, err) }
	if needsNetwork(d) {
		add(listObstacles(ctx, s, `SELECT 'the server listens only on its own host' AS cause, 'set listen_addresses = ''*'', and restart the server' AS next
WHERE current_setting('listen_addresses') IN ('', 'localhost', '127.0.0.1')`))
	}
	if len(d.Members) > 1 {
		add(listObstacles(ctx, s, pgSenders))
		add(listObstacles(ctx, s, pgRetention))
	}
	if slices.Contains(purposes, Admin) {
		add(listObstacles(ctx, s, pgObstacles+" UNION ALL "+pgOverridden))
	}
	if d.Failover != nil {
		pair, err := pgControl{session: s}.pair(ctx)
		add(pair.Obstacles, err)
	}
	if slices.Contains(purposes, Backup) {
		add(backupSettingsPostgreSQL(ctx, s))
	}
	return list, all
}

// pgAdmits is true if the first line of pg_hba.conf that matches a database, a user and an address lets it log in. Host names
// and samenet count as a match.
const pgAdmits = `
SELECT auth_method NOT IN ('reject', 'ident') AS admits FROM pg_hba_file_rules
WHERE error IS NULL AND (type IN ('host', 'hostnossl') OR type = 'hostssl' AND current_setting('ssl') = 'on')
  AND database && '{%[1]s}' AND user_name && ARRAY['all', %[2]s]
  AND CASE WHEN netmask IS NULL THEN address <> 'samehost' OR '%[3]s' IN ('127.0.0.1', '::1') WHEN family(address::inet) <> family('%[3]s'::inet) THEN false
    ELSE address::inet & netmask::inet = '%[3]s'::inet & netmask::inet END
LIMIT 1`

func (s pgInstaller) admit(ctx context.Context, from netip.Addr, users map[Purpose]string) (string, error) {
	var rejected []string
	databases := "all" // the account admin lists the unlogged tables of each database
	for _, p := range Purposes() {
		needs := []string{"all,postgres"}
		if p == Backup || p == Replication {
			needs = append(needs, "replication")
		}
		for _, database := range needs {
			if users[p] == "" {
				break
			}
			rows, err := s.query(ctx, fmt.Sprintf(pgAdmits, database, pgLiteral(users[p]), from))
			if err != nil {
				return "", err
			}
			if len(rows) == 0 || rows[0]["admits"] != "t" {
				rejected = append(rejected, users[p])
				if database == "replication" {
					databases = "all,replication"
				}
			}
		}
	}
	if len(rejected) == 0 {
		return "", nil
	}
	return fmt.Sprintf("host %s %s %s scram-sha-256", databases, strings.Join(slices.Compact(rejected), ","), netip.PrefixFrom(from, from.BitLen())), nil
}

func (pgInstaller) replicaFile(c Credentials) (suffix, text string) {
	a, escape := c.Accounts[Replication], strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace
	return ".pgpass", fmt.Sprintf("*:*:*:%s:%s\n", escape(a.User), escape(a.Password))
}
