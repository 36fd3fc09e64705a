package dblog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/go-sql-driver/mysql"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// serverDirectory is the destination of a restore. The log is replayed by a server that runs in it for that time.
type serverDirectory struct {
	path, server string              // server is the program
	owner        *syscall.Credential // nil unless root restores
	files        *staged             // the open directory, because its server can plant links; nil until it exists
}

const (
	restoredSocket   = "restored.sock"
	restoredSettings = "restored.cnf"
	restoreAccount   = "pharos_restore"
)

// isolated has the settings with which a server contacts nothing, runs no jobs, and writes only to its own directory.
// A server that starts deletes all temporary tables in its tmpdir, which can crash a live server that shares it.
const isolated = `
skip-networking
skip-slave-start
event-scheduler=OFF
skip-symbolic-links
innodb-undo-directory=./
tmpdir=.
socket=` + restoredSocket + `
log-error=restore.log
pid-file=restored.pid
`

// plainPath needs no quotes in a command or a DSN, and leaves room for the socket, whose path has at most 107 bytes.
var plainPath = regexp.MustCompile(`^[-+.,:=\w/]{1,93}$`)

// checkDirectory returns an error if a restore to a path would fail for a reason that is known before it writes.
func checkDirectory(path string, files bool) (d serverDirectory, err error) {
	d.path, err = filepath.Abs(path)
	if err != nil {
		return d, err
	}
	if !plainPath.MatchString(d.path) {
		return d, fmt.Errorf("found the directory %q, expected at most 93 letters, digits and signs of -+.,:=_/", d.path)
	}
	if d.inUse() {
		return d, fmt.Errorf("a server runs in %s: a database needs a directory of its own", d.path)
	}
	d.server = mariaDBServer()
	programs := []string{d.server, "mariadb", "mariadb-binlog", "mariadb-install-db"}
	if files {
		programs = append(programs, "mbstream", "mariadb-backup")
	}
	if err := installed(programs...); err != nil {
		return d, err
	}
	d.owner, err = serverOwner(nil, new(mariaDB))
	return d, err
}

func (m *mariaDB) restoreDirectory(ctx context.Context, r Restore) (done Replayed, err error) {
	base := bufio.NewReader(r.Base)
	files := hasFiles(base)
	d, err := checkDirectory(r.To, files)
	var from logPosition
	if err == nil && !files {
		from, err = startOfDump(base)
	}
	if err != nil {
		return done, err
	}
	root, err := newDataDirectory(d.path, r.Size)
	if err != nil {
		return done, err
	}
	defer root.close()
	d.files = &staged{dataDirectory: root, path: d.path, owner: d.owner}
	if err := d.files.give("."); err != nil {
		return done, err
	}
	var source mariaSettings
	var host mariaHost
	if files {
		from, err = d.unpackFiles(ctx, base)
		if err == nil {
			source, err = filesSettings(d.files.Root)
			host = filesHost(d.files.Root)
		}
		r.Base = strings.NewReader(adoptLinkedTables)
	} else {
		source, host = dumpSettings(base), dumpHost(base)
		r.Base = io.MultiReader(strings.NewReader(dropRoot), base)
		err = d.install(ctx, source)
	}
	if err = cmp.Or(err, d.configure(source)); err != nil {
		return done, fmt.Errorf("base backup: %w", err)
	}
	err = d.serve(ctx, func(server *mariaDB) (err error) {
		server.Log = m.Log
		done, err = server.load(ctx, r, from)
		if err == nil {
			done.Warnings = slices.Concat(source.pluginWarnings(ctx, server), host.warningsFor(ctx, server), server.linkedTableWarnings(ctx))
		}
		return err
	})
	if err != nil {
		return done, err
	}
	done.Start = "setsid -f " + strings.Join(d.command(), " ") + " >/dev/null 2>&1"
	return done, cmp.Or(unix.Syncfs(int(root.lock.Fd())), root.Remove(unfinished))
}

// inUse reports whether a server runs in the directory. An operator may have started it in an unfinished restore.
func (d serverDirectory) inUse() bool {
	f, err := bounded.Open(filepath.Join(d.path, "aria_log_control"), os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// asOwner returns a command that runs as the user of the server. It gets the directory by its path,
// so root would follow the links of that user.
func (d serverDirectory) asOwner(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = d.path
	cmd.Env = append(os.Environ(), "TMPDIR="+d.path) // that of root may be private
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: d.owner}
	return cmd
}

// install creates the files of a server without databases.
func (d serverDirectory) install(ctx context.Context, source mariaSettings) error {
	args := []string{"--no-defaults", "--skip-test-db", "--skip-name-resolve", "--datadir=" + d.path, "--tmpdir=" + d.path}
	return runProgram(d.asOwner(ctx, "mariadb-install-db", append(args, source.installOptions()...)...), nil)
}

// configure writes the settings.
func (d serverDirectory) configure(source mariaSettings) error {
	layout, err := d.files.ReadFile(layoutFile) // a dump has none
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return d.files.put(restoredSettings, safeLayout(layout)+source.String()+isolated)
}

// command returns the program and the arguments of the server.
func (d serverDirectory) command() []string {
	args := []string{d.server, "--defaults-file=" + filepath.Join(d.path, restoredSettings), "--datadir=" + d.path}
	if d.owner != nil {
		args = append(args, "--user=mysql")
	}
	return args
}

const createAccount = `CREATE OR REPLACE USER %s@localhost IDENTIFIED BY '%s';
GRANT ALL ON *.* TO %[1]s@localhost WITH GRANT OPTION;
INSERT INTO mysql.proxies_priv (Host, User, With_grant) VALUES ('localhost', '%[1]s', 1);
FLUSH PRIVILEGES;
`

// ensureRoot lets root log in through the socket, unless the restored data has an account for that, which it would hide.
// CREATE USER would fail for the leftovers of a former root in other grant tables.
const ensureRoot = `INSERT INTO mysql.global_priv SELECT 'localhost', 'root', '{"access":18446744073709551615,"plugin":"unix_socket"}'
FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM mysql.global_priv WHERE User = 'root' AND 'localhost' LIKE Host)`

// lastStatements returns the statements that end each restore to a directory.
func lastStatements() []string {
	return []string{
		markRestore(),
		"UPDATE IGNORE mysql.roles_mapping SET User = 'root' WHERE User = '" + restoreAccount + "'", "FLUSH PRIVILEGES", "DROP USER " + restoreAccount + "@localhost",
	}
}

// serve runs the server while a function uses it. The passwords of the backup are unknown, so it has an account for that time.
func (d serverDirectory) serve(ctx context.Context, use func(*mariaDB) error) error {
	const script = "restore.sql"
	password := rand.Text()
	defer func() { _ = d.files.Remove(script) }()
	if err := d.files.put(script, fmt.Sprintf(createAccount, restoreAccount, password)); err != nil {
		return err
	}
	// A clean shutdown writes everything to the disk.
	args := append(d.command(), "--init-file="+filepath.Join(d.path, script), "--innodb-flush-log-at-trx-commit=0")
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var messages bytes.Buffer
	// The server ends if the restore is killed. It would lose that signal if it changed its user itself.
	runtime.LockOSThread() // it also gets the signal when the thread that has started it ends
	defer runtime.UnlockOSThread()
	cmd.Stderr, cmd.SysProcAttr = &messages, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Credential: d.owner}
	if err := cmd.Start(); err != nil {
		return err
	}
	running, ended := context.WithCancel(ctx)
	exit := make(chan error, 1)
	supervise.Go(ctx, cmd.Wait, func(err error) { ended(); exit <- err })
	server := &mariaDB{Options{DSN: fmt.Sprintf("%s:%s@unix(%s)/", restoreAccount, password, filepath.Join(d.path, restoredSocket))}}
	err := server.session(running, use, append([]string{ensureRoot}, lastStatements()...)...)
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if failed := <-exit; failed != nil && ctx.Err() == nil {
		log, _ := d.files.ReadFile("restore.log")
		return fmt.Errorf("mariadbd: %w: %s", failed, lastLines(messages.String()+string(log)))
	}
	return err
}

// session waits for a server that starts, calls a function, and executes statements afterwards.
func (m *mariaDB) session(ctx context.Context, use func(*mariaDB) error, afterwards ...string) error {
	client, err := m.open()
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	for end := time.Now().Add(time.Hour); ; time.Sleep(interval / 20) { // it may have to open many tables
		if err = client.PingContext(ctx); err == nil {
			break
		}
		if ctx.Err() != nil || time.Now().After(end) || errors.As(err, new(*mysql.MySQLError)) {
			return err
		}
	}
	return errors.Join(use(m), execute(ctx, client, afterwards...))
}
