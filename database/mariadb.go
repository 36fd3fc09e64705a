package database

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// MariaDB is MariaDB 10.11 or newer, with replication by global transaction IDs.
var MariaDB = Engine{
	Name:             "mariadb",
	Title:            "MariaDB",
	Port:             3306,
	WritableReplicas: true,
	BlocksHosts:      true,
	StopCommand:      "systemctl stop mariadb",
	StartCommand:     "systemctl start mariadb",
	resumeAdvice:     "repair any error in SHOW SLAVE STATUS, then run START SLAVE there",
	OpenAdvice:       "remove read_only and tx_read_only from its configuration, and run CALL pharos.keep_fence(FALSE); SET GLOBAL read_only = 0, GLOBAL tx_read_only = 0",
	ReplicaAdvice:    "Run %s on each replica that does not use this account yet, while its replication is stopped.",
	NodesRepoint:     true,
	CrashUnsafe:      "MyISAM tables",
	RestoresToServer: true,
	protocol:         &protocol{openMariaDB, readMariaDB, observeMariaDB, controlMariaDB, queuedMariaDB, dsnMariaDB, addressMariaDB, checkBackupMariaDB, installMariaDB, mariaComparing, mariaListsFolders, mariaUsesReserve, mariaRetention, "", clientsMariaDB},
}

// mariaSession is a connection to MariaDB.
type mariaSession struct{ conn driver.Conn }

// openMariaDB opens a session with any account. It ignores the second line of an administrator: see controlMariaDB.
func openMariaDB(ctx context.Context, text string) (session, error) {
	dsn, _, _ := strings.Cut(text, "\n")
	cfg, _, err := ParseMariaDB(strings.TrimSpace(dsn))
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	return dialMariaDB(ctx, cfg)
}

func dialMariaDB(ctx context.Context, cfg *mysql.Config) (session, error) {
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, &Error{InvalidDSN, err}
	}
	conn, err := connector.Connect(ctx)
	if err != nil {
		return nil, &Error{mariaSession{}.fault(err), err}
	}
	return mariaSession{conn}, nil
}

var errMariaDSN = errors.New("expected one line such as pharos:PASSWORD@tcp(10.1.0.20:3306)/, optionally with ?tls=true or ?ssl_ca=FILE at its end")

// ParseMariaDB reads a DSN of the driver. Its last parameter can be ssl_ca, a file with the CA certificates of the
// server, which is returned too. Its errors contain no password. It rejects the mistakes that move a password into
// another part of the DSN, which the errors of connections would show.
func ParseMariaDB(dsn string) (cfg *mysql.Config, ca string, err error) {
	dsn, ca, _ = strings.Cut(dsn, "ssl_ca=")
	cfg, err = mysql.ParseDSN(strings.TrimRight(dsn, "?&"))
	if err != nil { // its text can quote the password
		return nil, "", errMariaDSN
	}
	knownNetwork := slices.Contains([]string{"tcp", "tcp4", "tcp6", "unix"}, cfg.Net)
	setsVariables := len(cfg.Params) > 0 // the driver sends each unknown parameter in a statement
	mayHavePassword := strings.ContainsAny(cfg.User+cfg.DBName, " =;\n") || strings.ContainsAny(ca, "=\n")
	if !knownNetwork || setsVariables || mayHavePassword {
		return nil, "", errMariaDSN
	}
	cfg.Logger = &mysql.NopLogger{}
	if ca == "" {
		return cfg, "", nil
	}
	text, err := bounded.ReadFile(ca, maxDSNFile)
	if err != nil {
		return nil, "", fmt.Errorf("ssl_ca: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, "", fmt.Errorf("ssl_ca: found no certificate in %s", ca)
	}
	cfg.TLS, cfg.AllowFallbackToPlaintext = &tls.Config{RootCAs: roots}, false
	return cfg, ca, nil
}

// dsnMariaDB returns a DSN. That of an administrator has a second line: see controlMariaDB.
func dsnMariaDB(address string, p Purpose, c Credentials) string {
	dsn := fmt.Sprintf("%s:%s@tcp(%s)/?%s", c.Accounts[p].User, c.Accounts[p].Password, address, c.Options)
	if _, has := c.Accounts[Replication]; has && p == Admin {
		dsn += "\n" + mariaSource(c)
	}
	return dsn
}

// mariaSource returns the options of CHANGE MASTER TO, but for the address. Replicas use TLS if the nodes do.
func mariaSource(c Credentials) string {
	a := c.Accounts[Replication]
	options := fmt.Sprintf("MASTER_USER = %s, MASTER_PASSWORD = %s, MASTER_CONNECT_RETRY = 1", mariaString(a.User), mariaString(a.Password))
	if c.ReplicationOptions != "" {
		return options + ", " + c.ReplicationOptions
	}
	if mariaTLS.MatchString(c.Options) {
		return options + ", MASTER_SSL = 1"
	}
	return options
}

var mariaTLS = regexp.MustCompile(`(^|&)(ssl_ca=|tls=(true|skip-verify))`)

// mariaString quotes a text for a statement that accepts no hexadecimal literal.
func mariaString(text string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(text) + "'"
}

func (s mariaSession) query(ctx context.Context, text string) ([]row, error) {
	result, err := s.conn.(driver.QueryerContext).QueryContext(ctx, text, nil)
	if err != nil {
		return nil, err
	}
	defer result.Close()
	columns, rows := result.Columns(), []row{}
	values := make([]driver.Value, len(columns))
	for {
		if err := result.Next(values); err == io.EOF {
			return rows, nil
		} else if err != nil {
			return nil, err
		}
		next := row{}
		for i, v := range values {
			switch v := v.(type) {
			case nil:
			case []byte:
				next[columns[i]] = string(v)
			default:
				next[columns[i]] = fmt.Sprint(v)
			}
		}
		rows = append(rows, next)
	}
}

func (s mariaSession) close() { _ = s.conn.Close() }

func (mariaSession) fault(err error) Fault {
	var e *mysql.MySQLError
	if !errors.As(err, &e) {
		return driverFault(err)
	}
	switch e.Number {
	case 1142, 1227: // ER_TABLEACCESS_DENIED_ERROR, ER_SPECIFIC_ACCESS_DENIED_ERROR
		return PrivilegeMissing
	case 1044, 1045, 1049, 1130, 1698: // access denied for the user, the database or the host
		return LoginRejected
	case 1820, 1862, 4150, 4151: // the password has expired, or the account is blocked or locked
		return LoginRejected
	case 1040, 1129, 1203, 1226, 1927: // too many connections, host blocked, limits of the account, connection killed
		return Refused
	case 1053: // ER_SERVER_SHUTDOWN
		return Restarting
	}
	return StatementFailed
}

const (
	mariaReplication = "SHOW ALL SLAVES STATUS"
	mariaPositions   = "SELECT @@gtid_binlog_pos AS written, @@gtid_slave_pos AS applied, @@rpl_semi_sync_master_enabled AS waits, @@read_only OR @@global.tx_read_only OR locate(" + mariaRejection + ", @@init_connect) AS closed"
	mariaSemiSync    = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Rpl_semi_sync_master_status', 'Rpl_semi_sync_master_clients', 'Rpl_semi_sync_slave_status')"
)

// mariaAwaitsReplica needs no privilege. It is also true if the next commit would wait for a missing replica.
const mariaAwaitsReplica = `
SELECT max(variable_name = 'Rpl_semi_sync_master_wait_sessions' AND variable_value <> '0' OR variable_name = 'Rpl_semi_sync_master_clients'
  AND variable_value = '0' AND @@rpl_semi_sync_master_wait_no_slave AND ` + mariaWaitsForever + `) AS queued FROM information_schema.global_status`

// mariaSessions is the result of SHOW PROCESSLIST. information_schema.processlist needs a temporary file, and so
// fails on a full disk.
type mariaSessions []row

const mariaNoSpace = "Waiting for someone to free space"

func listSessions(ctx context.Context, s session) (mariaSessions, error) {
	return s.query(ctx, "SHOW PROCESSLIST")
}

// waitIn reports whether a session has been in one of the states for a second.
func (all mariaSessions) waitIn(states ...string) bool {
	return slices.ContainsFunc(all, func(r row) bool { return r["Time"] != "0" && slices.Contains(states, r["State"]) })
}

// diskFull reports whether a session waits for space, and commits queue behind it. Without the queue, it may
// be a query whose temporary table is too large. flush does not notice this: the redo log has a fixed size.
func (all mariaSessions) diskFull() bool { return all.waitIn(mariaNoSpace) && all.waitIn("Commit") }

// mariaDefinition matches the statements that change or reorganize a table, also after comments and settings.
var mariaDefinition = regexp.MustCompile(`(?is)^(\s|/\*M?!\d*|/\*[^!].*?\*/|(--|#)[^\n]*\n|SET\s+STATEMENT\s.*?\sFOR\s)*(ALTER|CREATE|DROP|OPTIMIZE|RENAME|REPAIR|TRUNCATE)\s`)

// queued reports whether commits wait. A backup holds up changes of definitions for long, while commits pass.
func (all mariaSessions) queued() bool {
	writers := slices.DeleteFunc(slices.Clone(all), func(r row) bool { return mariaDefinition.MatchString(r["Info"]) })
	return all.waitIn("Commit", mariaNoSpace) || writers.waitIn("Waiting for backup lock")
}

// clients returns the IDs of the sessions that mariaClients selects for an account, in the order of mariaDisconnect.
func (all mariaSessions) clients(account string) []int {
	var others, waiting []int
	for _, r := range all {
		id, _ := strconv.Atoi(r["Id"])
		switch {
		case slices.Contains([]string{"system user", "event_scheduler", account}, r["User"]), strings.HasPrefix(r["Command"], "Binlog Dump"):
		case strings.HasPrefix(r["State"], "Waiting for semi-sync"):
			waiting = append(waiting, id)
		default:
			others = append(others, id)
		}
	}
	return append(others, waiting...)
}

func queuedMariaDB(ctx context.Context, s session) (bool, error) {
	if r, err := one(s.query(ctx, mariaAwaitsReplica)); err != nil || r["queued"] == "1" {
		return err == nil, err
	}
	sessions, err := listSessions(ctx, s)
	return sessions.queued(), err
}

// mariaSeesSessions fails without the privilege PROCESS. SHOW PROCESSLIST would silently omit the sessions of
// applications, and a primary whose commits hang would look writable.
const mariaSeesSessions = "SELECT count(*) FROM information_schema.innodb_cmp"

func readMariaDB(ctx context.Context, s session) (State, error) {
	sources, err := s.query(ctx, mariaReplication)
	if err == nil {
		_, err = s.query(ctx, mariaSeesSessions)
	}
	if err != nil {
		if s.fault(err) == PrivilegeMissing {
			err = &Error{PrivilegeMissing, errors.New("run GRANT SLAVE MONITOR, PROCESS ON *.* TO the account for monitoring")}
		}
		return State{}, err
	}
	return mariaState(ctx, s, sources)
}

// mariaState returns the state of a server that replicates from these sources.
func mariaState(ctx context.Context, s session, sources []row) (State, error) {
	positions, err := one(s.query(ctx, mariaPositions))
	if err != nil {
		return State{}, err
	}
	rows, err := s.query(ctx, mariaSemiSync)
	if err != nil {
		return State{}, err
	}
	status := map[string]string{}
	for _, r := range rows {
		status[r["Variable_name"]] = r["Value"]
	}
	written, err := parseGTIDs(positions["written"])
	if err != nil {
		return State{}, err
	}
	if len(sources) == 0 {
		state := State{Role: Primary, ReadOnly: positions["closed"] == "1", Written: written}
		state.Waiting = status["Rpl_semi_sync_master_status"] == "ON" && status["Rpl_semi_sync_master_clients"] != "0"
		if positions["waits"] == "1" {
			state.Required = 1
		}
		return state, nil
	}
	state := State{Role: Replica, ReadOnly: positions["closed"] == "1", Written: written, Confirms: status["Rpl_semi_sync_slave_status"] == "ON"}
	state.Applied, err = parseGTIDs(positions["applied"])
	if err != nil {
		return State{}, err
	}
	received := positions["applied"] // Gtid_IO_Pos is empty until the replica has connected
	for _, r := range sources {
		received += "," + r["Gtid_IO_Pos"]
		if state.Stopped == "" {
			state.Stopped, state.StoppedError = stoppedReplication(r)
		}
		state.Broken = state.Broken || r["Slave_SQL_Running"] != "Yes" && r["Last_SQL_Error"] != ""
	}
	state.Received, err = parseGTIDs(received)
	return state, err
}

// stoppedReplication returns the reason why a replica does not receive or apply changes, or "".
func stoppedReplication(r row) (reason, serverError string) {
	switch {
	case r["Using_Gtid"] == "No":
		return "replication does not use GTIDs: run CHANGE MASTER TO master_use_gtid = slave_pos", ""
	case r["Slave_SQL_Running"] != "Yes" && r["Last_SQL_Error"] != "":
		return "replication is broken", r["Last_SQL_Error"]
	case r["Slave_SQL_Running"] != "Yes":
		return "the SQL thread is stopped", ""
	case r["Slave_IO_Running"] != "Yes":
		return notConnected, r["Last_IO_Error"]
	}
	return "", ""
}

func observeMariaDB(ctx context.Context, s session) (Observed, error) {
	sources, err := s.query(ctx, mariaReplication)
	if err != nil {
		return Observed{}, err
	}
	r, err := one(s.query(ctx, "SELECT @@read_only AS fenced, @@server_id AS server, concat_ws(' ', @@server_id, @@hostname, @@datadir) AS id"))
	// A promotion by hand may omit RESET SLAVE ALL.
	replicates := slices.ContainsFunc(sources, func(s row) bool { return s["Slave_IO_Running"] != "No" || s["Slave_SQL_Running"] != "No" })
	o := Observed{ID: r["id"], Primary: !replicates && r["fenced"] == "0", serverID: r["server"]}
	if len(sources) > 0 && sources[0]["Slave_IO_Running"] == "Yes" {
		o.sourceID = sources[0]["Master_Server_Id"]
	}
	return o, err
}
