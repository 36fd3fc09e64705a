package dblog

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

func (*postgreSQL) serverUser() string { return "postgres" }

var firstNumber = regexp.MustCompile(`\d+`)

// postgreSQLServers returns the installed servers by their major version. That in PATH wins.
func postgreSQLServers() map[string]string {
	servers := map[string]string{}
	for _, pattern := range []string{"/usr/pgsql-*/bin/postgres", "/usr/lib/postgresql/*/bin/postgres"} {
		paths, _ := filepath.Glob(pattern) // the patterns are valid
		for _, path := range paths {
			servers[firstNumber.FindString(path)] = path
		}
	}
	if path, err := exec.LookPath("postgres"); err == nil {
		servers[firstNumber.FindString(outputOf(path, "--version"))] = path
	}
	delete(servers, "")
	return servers
}

func (*postgreSQL) inspect(dir string) (found Installation) {
	for version := range postgreSQLServers() {
		found.Versions = append(found.Versions, version)
	}
	slices.Sort(found.Versions)
	text, _ := readAt(filepath.Join(dir, "PG_VERSION"), 0, 8) // it may be missing
	found.Present = string(firstNumber.Find(text))
	root, err := safepath.OpenRoot(dir)
	if err != nil {
		return found // it may be missing, and the caller reports a refused link
	}
	defer func() { _ = root.Close() }()
	tablespaces, _ := fs.Glob(root.FS(), "pg_tblspc/*") // the pattern is valid
	for _, name := range append([]string{"pg_wal"}, tablespaces...) {
		if _, err := root.Readlink(name); err == nil && len(found.Linked) < 4 { // it is in the node report
			found.Linked = append(found.Linked, name)
		}
	}
	return found
}

// postgres returns the server for the version of the directory.
func (d *staged) postgres() (string, error) {
	text, err := d.ReadFile("PG_VERSION")
	if err != nil {
		return "", err
	}
	version := string(firstNumber.Find(text))
	if server := postgreSQLServers()[version]; server != "" {
		return server, nil
	}
	return "", fmt.Errorf("the base backup needs PostgreSQL %s: install it", version)
}

func (p *postgreSQL) stage(ctx context.Context, r Restore, owner *syscall.Credential) (Replayed, error) {
	return p.restore(ctx, r, func(dir dataDirectory, s *segments) error {
		settings, err := dir.ReadFile("postgresql.conf")
		d := &staged{dir, stageNote{Dir: r.To, Timeline: s.first, CommitEnd: s.commitEnd, Settings: string(settings)}, r.To, owner}
		// A tablespace_map would link to folders of this host.
		return cmp.Or(err, d.removeMatches("tablespace_map", "postmaster.pid", "pg_replslot/*"), d.saveNote(), d.give("."))
	})
}

// privateSettings keep a server inside of its directory. The command line overrides all files.
var privateSettings = []string{
	"archive_mode=off", "synchronous_standby_names=", "max_logical_replication_workers=0", "external_pid_file=", "logging_collector=off",
	"log_destination=stderr", "huge_pages=off", "shared_buffers=256MB", "dynamic_shared_memory_type=mmap", "default_transaction_read_only=off",
	"hba_file=" + privateAccess, "ident_file=" + privateAccess + ".ident", "config_file=" + privateConfig, "data_directory=.",
}

const privateConfig, privateAccess = "pharos-private.conf", "pharos-private.hba"

// postgresCommand returns the command line of a private server, and writes the files that it names.
func (d *staged) postgresCommand(mode []string, settings ...string) ([]string, error) {
	server, err := d.postgres()
	argv := slices.Concat([]string{server}, mode, []string{"-D", d.path})
	for _, setting := range slices.Concat(privateSettings, settings) {
		argv = append(argv, "-c", setting)
	}
	const anybody = "local all all trust\nhost all all all trust\n"
	return argv, cmp.Or(err, d.put(privateConfig, d.Settings), d.put(privateAccess, anybody), d.put(privateAccess+".ident", ""))
}

// singleUser recovers if that is due, and runs statements. In this mode, the server has no socket, no other process, no jobs
// and no event triggers, and it needs no account of the backup.
func (d *staged) singleUser(ctx context.Context, statements string, watch func([]byte), settings ...string) error {
	argv, err := d.postgresCommand([]string{"--single"}, append(settings, "exit_on_error=on", "shared_preload_libraries=")...)
	if err != nil {
		return err
	}
	return d.run(ctx, program{argv: append(argv, "postgres"), in: strings.NewReader(statements), watch: watch})
}

// allowConnections has the effect of database.Control.Fence or Open, without the procedural language of the backup.
const allowConnections = "UPDATE pg_catalog.pg_database SET datallowconn = %t WHERE " + database.PostgreSQLApplication + "\n"

// privateCollations gets the result of listOtherCollations.
const privateCollations = "pharos-private.collations"

// listOtherCollations returns a statement that writes the names of the databases that this host may sort differently.
func (d *staged) listOtherCollations() string {
	const query = "SELECT datname FROM pg_catalog.pg_database WHERE " + database.PostgreSQLApplication + " AND " + database.PostgreSQLOtherCollation
	escape := strings.NewReplacer(`\`, `\\`, `'`, `''`, "\n", `\n`)
	return fmt.Sprintf("COPY (%s ORDER BY 1) TO E'%s'\n", query, escape.Replace(filepath.Join(d.path, privateCollations)))
}

func (*postgreSQL) apply(ctx context.Context, d *staged, o ReplayOptions) (warnings []string, err error) {
	const next = "pharos: next file of the log"
	err = d.singleUser(ctx, fmt.Sprintf(allowConnections, false)+d.listOtherCollations(),
		func(messages []byte) { o.Progress(Segment * bytes.Count(messages, []byte(next))) },
		"restore_command=echo "+next+" >&2; false", // all WAL is in pg_wal
		"recovery_end_command=", "fsync=off", // Replay writes all files to the disk
		"wal_keep_size=64MB") // the beginning of the new timeline is not stored yet
	if err = cmp.Or(err, d.checkRecovered()); err != nil {
		return nil, err
	}
	if names, _ := d.ReadFile(privateCollations); len(names) > 0 { // a warning is not worth a failed restore
		list := strings.ReplaceAll(strings.TrimSpace(string(names)), "\n", ", ")
		warnings = append(warnings, "this host has another version of the collation, so it can miss rows and accept duplicate keys: rebuild the indexes of database "+list+" with REINDEX DATABASE")
	}
	live, _ := d.ReadFile(fmt.Sprintf("%s.timeline-%d", settingsFile, d.Timeline)) // a warning is not worth a failed restore
	warnings = append(warnings, extensionWarnings(d.dataDirectory, live)...)
	if prepared, _ := fs.ReadDir(d.FS(), "pg_twophase"); len(prepared) > 0 {
		warnings = append(warnings, "found "+words.Count(len(prepared), "prepared transaction")+": the server needs max_prepared_transactions, and their locks stay until you end them")
	}
	if tablespaces, _ := fs.ReadDir(d.FS(), "pg_tblspc"); len(tablespaces) > 0 {
		warnings = append(warnings, "its tablespaces are folders in pg_tblspc, with which a rebuild of replicas can fail: move them, and link them there")
	}
	more, err := d.configureService(ctx, o.Present)
	return append(warnings, more...), cmp.Or(err, d.removeMatches("pharos-private.*"))
}

// checkRecovered returns an error unless the new timeline begins behind the last commit that was fetched. The server takes an
// invalid record for the end of the log, and reports no error.
func (d *staged) checkRecovered() error {
	names, _ := fs.Glob(d.FS(), "pg_wal/*.history") // the pattern is valid
	if len(names) == 0 {
		return fmt.Errorf("the server in %s has begun no timeline", d.path)
	}
	text, err := d.ReadFile(names[len(names)-1])
	if err != nil {
		return err
	}
	line, err := parseHistory(text, 0)
	if end := line[max(0, len(line)-2):]; err == nil && (len(end) < 2 || end[0].end < d.CommitEnd) {
		return fmt.Errorf("the server has stopped at the position %X, before the last commit at %X: the log is damaged", end[0].end, d.CommitEnd)
	}
	return err
}

func (*postgreSQL) listen(ctx context.Context, d *staged, host, port string) (*process, error) {
	account := fmt.Sprintf("DROP ROLE IF EXISTS %s\nCREATE ROLE %[1]s SUPERUSER LOGIN\n", drillAccount)
	if err := d.singleUser(ctx, fmt.Sprintf(allowConnections, true)+account, nil); err != nil {
		return nil, err
	}
	argv, err := d.postgresCommand(nil, "listen_addresses="+host, "port="+port, "unix_socket_directories=.",
		"ssl=on", "ssl_cert_file="+drillCertificate, "ssl_key_file="+drillCertificate)
	if err != nil {
		return nil, err
	}
	return d.start(ctx, program{argv: argv, networked: true, death: syscall.SIGQUIT}) // it then ends its other processes
}

func (*postgreSQL) applications() (name, text string) {
	return "postgres", "SELECT datname FROM pg_catalog.pg_database WHERE " + database.PostgreSQLApplication + " ORDER BY 1"
}

func (*postgreSQL) ask(ctx context.Context, d *staged, name, text string) (column []string, _ error) {
	cfg, err := pgconn.ParseConfig("host=/restored sslmode=disable user=" + drillAccount)
	if err != nil {
		return nil, err
	}
	cfg.Database = name
	cfg.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", d.socket(".s.PGSQL."+d.Port))
	}
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	results, err := conn.Exec(ctx, text).ReadAll()
	if err != nil || len(results) == 0 {
		return nil, err
	}
	for _, row := range results[len(results)-1].Rows {
		if len(row) > 0 {
			column = append(column, string(row[0]))
		}
	}
	return column, nil
}
