package dblog

import (
	"bufio"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

func (*mariaDB) serverUser() string { return "mysql" }

// stageFolder has the dump and the log until they are applied.
const stageFolder = ".pharos-restore"

const stagedDump, layoutFile = stageFolder + "/base.sql", "backup-my.cnf"

func stagedLog(i int) string { return fmt.Sprintf("%s/log.%06d", stageFolder, i) }

var mariaDBVersion = regexp.MustCompile(`(\d+\.\d+)\.\d+`)

// majorOfMariaDB returns a version such as 10.11, or "".
func majorOfMariaDB(text string) string {
	if found := mariaDBVersion.FindStringSubmatch(text); found != nil {
		return found[1]
	}
	return ""
}

func mariaDBServer() string {
	if path, err := exec.LookPath("mariadbd"); err == nil {
		return path
	}
	return "/usr/sbin/mariadbd" // only root has it in PATH
}

func (*mariaDB) inspect(dir string) (found Installation) {
	_, output, _ := strings.Cut(outputOf(mariaDBServer(), "--version"), " Ver ")
	if version := majorOfMariaDB(output); version != "" {
		found.Versions = []string{version}
	}
	missing := func(names ...string) []string {
		return slices.DeleteFunc(names, func(name string) bool { return installed(name) == nil })
	}
	found.Missing, found.MissingForFiles = missing("mariadb", "mariadb-binlog", "mariadb-install-db"), missing("mariadb-backup")
	defaults := outputOf(mariaDBServer(), "--print-defaults")
	found.Elsewhere, found.LogElsewhere = filesElsewhere(defaults, dir)
	options := hostOptions(defaults)
	found.UsualOptions = resolveIn(dir, options["datadir"]) == resolveIn(dir, dir)
	keys := options["file_key_management_filename"]
	// The node may lack the right to look into the folder of the keys.
	if _, err := os.Stat(keys); !errors.Is(err, os.ErrNotExist) {
		found.TableKeys = keys
	}
	return found
}

// hostOptions returns the options in the output of mariadbd --print-defaults.
func hostOptions(defaults string) map[string]string {
	options := map[string]string{"datadir": "/var/lib/mysql"}
	for _, option := range strings.Split(strings.ReplaceAll(defaults, "\n", " "), " --") {
		name, value, _ := strings.Cut(strings.TrimSpace(option), "=")
		options[strings.TrimPrefix(strings.ReplaceAll(name, "-", "_"), "loose_")] = value
	}
	return options
}

// resolveIn returns a path without links. A relative path begins at dir.
func resolveIn(dir, path string) string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	resolved, _ := filepath.EvalSymlinks(path) // it may not exist
	return cmp.Or(resolved, filepath.Clean(path))
}

// filesElsewhere returns the options with which a server has files elsewhere than a restore puts them, and whether its binary
// log is outside of the directory. The options are those of the usual files, so they count only if they name that directory.
func filesElsewhere(defaults, dir string) (names []string, log bool) {
	options := hostOptions(defaults)
	resolve := func(path string) string { return resolveIn(dir, path) }
	if dir = resolve(dir); resolve(options["datadir"]) != dir {
		return nil, false
	}
	for _, name := range []string{"innodb_data_home_dir", "innodb_log_group_home_dir", "innodb_undo_directory", "aria_log_dir_path"} {
		if resolve(options[name]) != dir {
			names = append(names, name)
		}
	}
	const files = "innodb_data_file_path"
	if slices.ContainsFunc(strings.Split(options[files], ";"), func(file string) bool { return resolve(filepath.Dir(file)) != dir }) {
		names = append(names, files)
	}
	return names, !strings.HasPrefix(resolve(filepath.Dir(options["log_bin"]))+"/", dir+"/")
}

func (m *mariaDB) stage(ctx context.Context, r Restore, owner *syscall.Credential) (done Replayed, err error) {
	dir, err := newDataDirectory(r.To, r.Size)
	if err != nil {
		return done, err
	}
	defer dir.close()
	base := bufio.NewReaderSize(r.Base, 1<<20)
	d := &staged{dir, stageNote{Dir: r.To, Dump: !hasFiles(base)}, r.To, owner}
	if err := d.Mkdir(stageFolder, 0o700); err != nil {
		return done, err
	}
	from, err := d.stageBase(base)
	if err != nil {
		return done, fmt.Errorf("base backup: %w", err)
	}
	done, err = m.eachFile(ctx, r, from, safepath.Name(dir.lock), func(f *os.File, offset uint64) error {
		d.Offsets = append(d.Offsets, offset)
		_, err := f.Seek(0, io.SeekStart)
		return cmp.Or(err, write(d.Root, stagedLog(len(d.Offsets)-1), 0o600, f))
	})
	if err != nil {
		return done, err
	}
	return done, cmp.Or(d.saveNote(), d.give("."))
}

// layoutSetting matches the lines of layoutFile that describe the files. Others could load any library, or name any path.
var layoutSetting = regexp.MustCompile(`(?m)^((innodb_(page_size|checksum_algorithm|data_file_path|log_file_size|undo_tablespaces|compression_level|encrypt_\w+)|plugin_load)=[\w:;=.]+|file_key_management_(filename|filekey|encryption_algorithm|digest|use_pbkdf2)=.*|plugin_dir="/usr/[\w/-]+/plugin/?")\n`)

// longestLayoutLine is the size in bytes, with the newline, that mariadb-backup reads at once. The server reads 4094.
// Both parse the rest of a longer line as another line.
const longestLayoutLine = 511

// safeLayout returns an option file with the short lines of a layoutFile that layoutSetting matches.
func safeLayout(layout []byte) string {
	lines := layoutSetting.FindAllString(string(layout), -1)
	lines = slices.DeleteFunc(lines, func(line string) bool { return len(line) > longestLayoutLine })
	return "[mysqld]\n" + strings.Join(lines, "")
}

// prepareCommand returns the command that makes the copy of files in a directory consistent. Its layoutFile must be
// a safeLayout: mariadb-backup loads the plugin for keys that this file names, whatever its options are.
func prepareCommand(dir string) []string {
	return []string{"mariadb-backup", "--defaults-file=" + filepath.Join(dir, layoutFile), "--prepare", "--target-dir=" + dir}
}

// stageBase writes a base backup, and returns its position in the log.
func (d *staged) stageBase(base *bufio.Reader) (logPosition, error) {
	if d.Dump {
		from, err := startOfDump(base)
		d.Settings, d.Host = dumpSettings(base).String(), dumpHost(base)
		return from, cmp.Or(err, write(d.Root, stagedDump, 0o600, base), d.put(layoutFile, ""))
	}
	if err := unpackStream(base, d.Root); err != nil {
		return logPosition{}, err
	}
	source, err := filesSettings(d.Root)
	if err != nil {
		return logPosition{}, err
	}
	d.Settings, d.Host = source.String(), filesHost(d.Root)
	layout, err := d.ReadFile(layoutFile)
	err = cmp.Or(err, d.put(layoutFile, safeLayout(layout)),
		d.removeMatches("*/*.isl", "*master*.info", "*relay-log*.info")) // links to tables of the live server, and its primaries
	if err != nil {
		return logPosition{}, err
	}
	return positionOfFiles(d.Root)
}

// startMariaDB starts a server with an account that has all privileges. It runs no jobs, and writes only to its directory.
func (d *staged) startMariaDB(ctx context.Context, account string, networked bool, options ...string) (*process, error) {
	const script = "pharos-private.sql"
	if err := d.put(script, fmt.Sprintf(createAccount, account, d.Password)); err != nil {
		return nil, err
	}
	argv := []string{
		mariaDBServer(), "--defaults-file=" + filepath.Join(d.path, layoutFile), "--datadir=" + d.path, "--tmpdir=.", "--innodb-undo-directory=./",
		"--socket=" + restoredSocket, "--pid-file=restored.pid", "--init-file=" + filepath.Join(d.path, script), "--secure-file-priv=" + d.path,
		"--skip-slave-start", "--event-scheduler=OFF", "--skip-symbolic-links", "--skip-strict-password-validation", maxAllowedPacket,
		"--innodb-buffer-pool-size=256M",
	}
	argv = slices.Concat(argv, parseMariaSettings(d.Settings).options(), options)
	// Statements in the log can refer to the time zone of the source's host.
	return d.start(ctx, program{argv: argv, env: []string{d.Host.zone()}, networked: networked})
}

func (*mariaDB) apply(ctx context.Context, d *staged, o ReplayOptions) (warnings []string, err error) {
	first := program{
		argv:  prepareCommand(d.path),
		watch: func(messages []byte) { o.Progress(len(messages)) },
	}
	if d.Dump && o.Present != "" {
		d.Settings = parseMariaSettings(d.Settings).withBlockSizeOfHost(outputOf(mariaDBServer(), "--print-defaults"), o.Present).String()
	}
	if d.Dump {
		first.argv = []string{"mariadb-install-db", "--no-defaults", "--skip-test-db", "--skip-name-resolve", "--auth-root-socket-user=root", "--datadir=" + d.path, "--tmpdir=."}
		first.argv = append(first.argv, parseMariaSettings(d.Settings).installOptions()...)
	}
	if err := d.run(ctx, first); err != nil {
		return nil, err
	}
	d.Password = newPassword()
	defer func() { d.Password = "" }()
	// After a crash, the restore starts again.
	server, err := d.startMariaDB(ctx, restoreAccount, false, "--skip-networking", "--innodb-flush-log-at-trx-commit=0", "--skip-innodb-doublewrite")
	if err != nil {
		return nil, err
	}
	client := &mariaDB{Options{DSN: fmt.Sprintf("%s:%s@unix(%s)/", restoreAccount, d.Password, d.socket(restoredSocket))}}
	err = client.session(server.running, func(m *mariaDB) (err error) {
		if err = d.load(server.running, o.Progress); err == nil {
			warnings, err = m.keepFence(server.running)
			warnings = append(warnings, parseMariaSettings(d.Settings).pluginWarnings(server.running, m)...)
			warnings = slices.Concat(warnings, d.Host.warningsFor(server.running, m), m.linkedTableWarnings(server.running))
		}
		return err
	}, lastStatements()...)
	_ = server.cmd.Process.Signal(syscall.SIGTERM)
	if err = cmp.Or(server.wait(), err); err != nil { // a crash is the cause of other errors
		return nil, cmp.Or(ctx.Err(), err)
	}
	// A dump without settings was loaded with the defaults. Copied files without a record may have had any.
	settingsKnown := d.Dump || d.Settings != "" || !d.Host.At.IsZero()
	if o.Present != "" && settingsKnown {
		warnings = append(warnings, parseMariaSettings(d.Settings).lackedByHost(outputOf(mariaDBServer(), "--print-defaults"), o.Present)...)
	}
	return warnings, d.removeMatches(stageFolder, "pharos-private.*")
}

// load executes the dump and the log.
func (d *staged) load(ctx context.Context, progress func(bytes int)) error {
	statements, in, err := os.Pipe()
	if err != nil {
		return err
	}
	// With these options, the statements can neither run programs nor read files through the client.
	client, err := d.start(ctx, program{in: statements, env: []string{"MYSQL_PWD=" + d.Password}, argv: []string{
		"mariadb", "--no-defaults", "--user=" + restoreAccount, "--socket=./" + restoredSocket, "--binary-mode", "--local-infile=0",
		"--comments", "--skip-reconnect", maxAllowedPacket,
	}})
	if err = cmp.Or(err, statements.Close()); err != nil {
		return errors.Join(err, in.Close())
	}
	err = errors.Join(d.writeStatements(ctx, counted{in, progress}), in.Close())
	return cmp.Or(client.wait(), err) // it is the cause of the others
}

func (d *staged) writeStatements(ctx context.Context, to io.Writer) error {
	parts := []io.Reader{strings.NewReader(beforeBase)}
	if d.Dump {
		dump, err := d.Open(stagedDump)
		if err != nil {
			return err
		}
		defer func() { _ = dump.Close() }()
		parts = append(parts, strings.NewReader(dropRoot), dump)
	} else {
		parts = append(parts, strings.NewReader(adoptLinkedTables))
	}
	if _, err := io.Copy(to, io.MultiReader(append(parts, strings.NewReader(beforeLog))...)); err != nil {
		return err
	}
	for i, offset := range d.Offsets {
		argv := slices.Concat([]string{"mariadb-binlog"}, convertOptions(offset), []string{stagedLog(i)})
		if err := cmp.Or(d.run(ctx, program{argv: argv, out: to}), d.Remove(stagedLog(i))); err != nil {
			return err
		}
	}
	return nil
}

// counted reports the bytes that are written.
type counted struct {
	to       io.Writer
	progress func(bytes int)
}

func (c counted) Write(p []byte) (int, error) {
	n, err := c.to.Write(p)
	c.progress(n)
	return n, err
}

// keepFence makes the server start with a fence and without a role in a pair: see deploy/databases/mariadb-init.sql.
func (m *mariaDB) keepFence(ctx context.Context) (warnings []string, err error) {
	client, err := m.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	for i, statement := range []string{"REPLACE INTO pharos.fence VALUES (TRUE)", "DELETE FROM pharos.pair", "DELETE FROM pharos.event_note"} {
		_, err := client.ExecContext(ctx, statement)
		if missing := hasNumber(err, noTable); err != nil && !missing {
			return nil, fmt.Errorf("%s: %w", statement, err)
		} else if missing && i == 0 {
			warnings = append(warnings, "the server accepts writes as soon as it starts, because the backup lacks deploy/databases/mariadb.sql")
		}
	}
	return warnings, nil
}

func (*mariaDB) listen(ctx context.Context, d *staged, host, port string) (*process, error) {
	return d.startMariaDB(ctx, drillAccount, true, "--bind-address="+host, "--port="+port, "--skip-name-resolve",
		"--ssl-cert="+filepath.Join(d.path, drillCertificate), "--ssl-key="+filepath.Join(d.path, drillCertificate))
}

func (*mariaDB) applications() (name, text string) {
	return "mysql", "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN " + systemDatabases + " AND schema_name <> 'pharos' ORDER BY 1"
}

func (*mariaDB) ask(ctx context.Context, d *staged, name, text string) ([]string, error) {
	cfg := mysql.NewConfig()
	cfg.User, cfg.Passwd, cfg.Net, cfg.Addr, cfg.DBName, cfg.Logger = drillAccount, d.Password, "unix", d.socket(restoredSocket), name, &mysql.NopLogger{}
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, err
	}
	client := sql.OpenDB(connector)
	defer func() { _ = client.Close() }()
	return list(ctx, client, text)
}
