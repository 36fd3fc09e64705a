package dblog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/go-sql-driver/mysql"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// serverDirectory is the destination of a restore. The log is replayed by a server that runs in it for that time.
type serverDirectory struct {
	path, server string              // server is the program
	owner        *syscall.Credential // nil unless root restores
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
	if d.path, err = filepath.Abs(path); err != nil {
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
	d.owner, err = serverOwner("", new(mariaDB))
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
	if r.Base = base; files {
		from, err = unpackFiles(ctx, base, d.path)
		r.Base = strings.NewReader("")
	} else {
		err = d.install(ctx)
	}
	if err = cmp.Or(err, d.configure()); err != nil {
		return done, fmt.Errorf("base backup: %w", err)
	}
	err = d.serve(ctx, func(server *mariaDB) (err error) {
		server.Log = m.Log
		done, err = server.load(ctx, r, from)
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
	f, err := os.Open(filepath.Join(d.path, "aria_log_control"))
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// install creates the files of a server without databases.
func (d serverDirectory) install(ctx context.Context) error {
	return runProgram(exec.CommandContext(ctx, "mariadb-install-db", "--no-defaults", "--skip-test-db", "--skip-name-resolve", "--datadir="+d.path, "--tmpdir="+d.path), nil)
}

// configure writes the settings, and gives all files to the user of the server.
func (d serverDirectory) configure() error {
	settings, err := os.ReadFile(filepath.Join(d.path, "backup-my.cnf")) // the layout of the files, such as the page size
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.WriteFile(filepath.Join(d.path, restoredSettings), append(settings, "\n[mysqld]"+isolated...), 0o600); err != nil {
		return err
	}
	return d.chown(d.path)
}

func (d serverDirectory) chown(path string) error {
	if d.owner == nil {
		return nil
	}
	uid, gid := int(d.owner.Uid), int(d.owner.Gid)
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	return filepath.WalkDir(path, func(path string, _ os.DirEntry, err error) error { return cmp.Or(err, os.Lchown(path, uid, gid)) })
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

// lastStatements returns the statements that end each restore to a directory.
func lastStatements() []string {
	return []string{
		markRestore(),
		"UPDATE IGNORE mysql.roles_mapping SET User = 'root' WHERE User = '" + restoreAccount + "'", "FLUSH PRIVILEGES", "DROP USER " + restoreAccount + "@localhost",
	}
}

// serve runs the server while a function uses it. The passwords of the backup are unknown, so it has an account for that time.
func (d serverDirectory) serve(ctx context.Context, use func(*mariaDB) error) error {
	password, script := rand.Text(), filepath.Join(d.path, "restore.sql")
	text := fmt.Sprintf(createAccount, restoreAccount, password)
	defer func() { _ = os.Remove(script) }()
	if err := cmp.Or(os.WriteFile(script, []byte(text), 0o600), d.chown(script)); err != nil {
		return err
	}
	// A clean shutdown writes everything to the disk.
	args := append(d.command(), "--init-file="+script, "--innodb-flush-log-at-trx-commit=0")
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
	err := server.session(running, use, lastStatements()...)
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if failed := <-exit; failed != nil && ctx.Err() == nil {
		log, _ := os.ReadFile(filepath.Join(d.path, "restore.log"))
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
