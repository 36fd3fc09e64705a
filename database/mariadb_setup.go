package database

import (
	"cmp"
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/policy/words"
)

// mariaInstaller is the session of an administrator with all privileges.
type mariaInstaller struct {
	session
	login     *mysql.Config
	validates bool // a plugin checks passwords, so the server accepts no hashes
}

func installMariaDB(ctx context.Context, dsn, _ string) (installer, string, error) {
	cfg, _, err := ParseMariaDB(cmp.Or(dsn, "root@unix("+cmp.Or(os.Getenv("MYSQL_UNIX_PORT"), "/run/mysqld/mysqld.sock")+")/"))
	if err != nil {
		return nil, "", &Error{InvalidDSN, err}
	}
	if dsn == "" {
		cfg.Passwd = os.Getenv("MYSQL_PWD")
	}
	cfg.Params = map[string]string{"sql_mode": "'STRICT_TRANS_TABLES,NO_AUTO_CREATE_USER'"} // the scripts need the default rules for quotes
	plain, err := dialMariaDB(ctx, cfg)
	if err != nil {
		return nil, "", err
	}
	s, err := newMariaInstaller(ctx, classified{plain}, cfg)
	if err != nil {
		plain.close()
		return nil, "", err
	}
	return s, cfg.User + " at " + cfg.Addr, nil
}

func newMariaInstaller(ctx context.Context, s session, cfg *mysql.Config) (installer, error) {
	r, err := one(s.query(ctx, `SELECT version() AS version, @@read_only AS closed, @@strict_password_validation AND
  EXISTS (SELECT * FROM information_schema.plugins WHERE plugin_type = 'PASSWORD VALIDATION' AND plugin_status = 'ACTIVE') AS validates`))
	if err != nil {
		return nil, err
	}
	if err := checkMariaVersion(r["version"]); err != nil {
		return nil, err
	}
	missing, _, err := missingPrivileges(ctx, s, append([]string{"CREATE USER", "CREATE ROUTINE"}, mariaPrivileges...))
	if err == nil && len(missing) > 0 {
		err = &Error{PrivilegeMissing, fmt.Errorf("%s is no superuser: it lacks %s", cfg.User, words.And(missing))}
	}
	if err != nil {
		return nil, err
	}
	sources, err := s.query(ctx, mariaReplication)
	if err == nil && (len(sources) > 0 || r["closed"] != "0") { // the statements would be errant transactions
		err = ErrReplica
	}
	return mariaInstaller{s, cfg, r["validates"] == "1"}, err
}

func (mariaInstaller) script(p Purpose) string {
	if p == Admin {
		return script("mariadb.sql")
	}
	return script("mariadb-" + string(p) + ".sql")
}

// account keeps the hosts to which an existing account is limited: it would hide a second account for all hosts.
func (s mariaInstaller) account(ctx context.Context, user string) (string, func(string) bool, error) {
	rows, err := s.query(ctx, `SELECT host, json_value(priv, '$.authentication_string') AS hash FROM mysql.global_priv
WHERE user = `+mariaString(user)+` AND host NOT IN ('', 'localhost') ORDER BY host = '%' DESC, host`)
	quoted := user
	if !plainName.MatchString(user) {
		quoted = mariaString(user)
	}
	if err != nil || len(rows) == 0 {
		return quoted, nil, err
	}
	if host := rows[0]["host"]; host != "%" {
		quoted += "@" + mariaString(host)
	}
	return quoted, func(password string) bool {
		if hash := rows[0]["hash"]; strings.HasPrefix(hash, "*") { // only that of mysql_native_password can be compared
			return hash == nativeHash(password)
		}
		return s.accepts(ctx, user, password)
	}, nil
}

// accepts reports whether an account can log in where the administrator has.
func (s mariaInstaller) accepts(ctx context.Context, user, password string) bool {
	cfg := s.login.Clone()
	cfg.User, cfg.Passwd, cfg.DBName = user, password, ""
	other, err := dialMariaDB(ctx, cfg)
	if err == nil {
		other.close()
	}
	return err == nil
}

func nativeHash(password string) string {
	inner := sha1.Sum([]byte(password))
	return fmt.Sprintf("*%X", sha1.Sum(inner[:]))
}

// secret prefers a hash, because the statement gets into the binary log.
func (s mariaInstaller) secret(password string) string {
	if s.validates {
		return mariaString(password)
	}
	return "PASSWORD '" + nativeHash(password) + "'"
}

func (mariaInstaller) expand(_ context.Context, statement, _ string) ([]string, error) {
	return []string{statement}, nil
}

func (s mariaInstaller) run(ctx context.Context, statements []string) error {
	for _, statement := range statements {
		if _, err := s.query(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

func (s mariaInstaller) settings(ctx context.Context, d Config, purposes []Purpose) ([]words.Obstacle, error) {
	var list []words.Obstacle
	var all error
	add := func(found []words.Obstacle, err error) { list, all = append(list, found...), errors.Join(all, err) }
	if needsNetwork(d) {
		add(listObstacles(ctx, s, `SELECT 'the server listens only on its own host' AS cause, 'set bind_address = * without skip_networking, and restart it' AS next
FROM DUAL WHERE @@skip_networking OR @@bind_address IN ('localhost', '127.0.0.1')`))
	}
	if len(d.Members) > 1 {
		add(listObstacles(ctx, s, mariaRetention))
	}
	if slices.Contains(purposes, Admin) {
		add(serverObstacles(ctx, s))
		// The routines that find this may not exist yet. The words are those of pharos.fence_gaps.
		add(listObstacles(ctx, s, `SELECT 'a restart would end the fence' AS cause,
  'set init_file to deploy/databases/mariadb-init.sql in the configuration of the server, and restart it' AS next
FROM DUAL WHERE coalesce(load_file(@@init_file), @@init_file, '') NOT LIKE '%pharos%'`))
	}
	if slices.Contains(purposes, Backup) {
		add(backupSettingsMariaDB(ctx, s))
	}
	return list, all
}

// admit returns "": the accounts can log in from all hosts.
func (mariaInstaller) admit(context.Context, netip.Addr, map[Purpose]string) (string, error) {
	return "", nil
}

func (mariaInstaller) replicaFile(c Credentials) (suffix, text string) {
	return "-replica.sql", "CHANGE MASTER TO " + mariaSource(c) + ";\n"
}
