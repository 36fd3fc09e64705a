package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/integration/testkit"
)

// database is a server with the table stock.t: a number n, a value v and the time at which the row was inserted.
type database interface {
	start()
	kill()
	sql(text string) string
	// rotate begins another file of the log.
	rotate()
	// moment returns a time after all transactions until now and before all later ones.
	moment() time.Time
	// until returns the number of rows that a restore to a time must have.
	until(at time.Time) string
	// connect returns a function that runs statements on one connection.
	connect(ctx context.Context) (run func(text string) error, end func(), err error)
	// background starts other transactions.
	background() (stop func())
	// source returns the part of Pharos that copies the server.
	source(to dblog.Options) dblog.Server
	// restored returns a new server with the state of this one at a time, or the last state if that is zero.
	restored(b *archiver, point backup.Point, at time.Time) database
}

// server is the common part of both engines: a process with a socket in its folder.
type server struct {
	t      *testing.T
	dir    string // with the data directory "data"
	owner  *syscall.Credential
	cmd    *exec.Cmd
	client []string // runs the statements of its last argument
}

// newServer creates the folder of a server that runs as an unprivileged user.
func newServer(t *testing.T, name string) *server {
	t.Helper()
	dir, err := os.MkdirTemp("", "pharos-") // short, for the name of the socket
	if err != nil {
		t.Fatal(err)
	}
	u, err := user.Lookup(name)
	if err != nil {
		t.Fatal(err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	if err := errors.Join(os.Chown(dir, uid, gid), os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	s := &server{t: t, dir: dir, owner: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			log, _ := os.ReadFile(filepath.Join(dir, "log"))
			t.Logf("\n%s", log[max(0, len(log)-3000):])
		}
		_ = os.RemoveAll(dir)
	})
	return s
}

func (s *server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "LC_ALL=C", "HOME="+s.dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner}
	return cmd
}

// run runs a program to its end.
func (s *server) run(name string, args ...string) {
	s.t.Helper()
	if out, err := s.command(name, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", name, err, out)
	}
}

// launch starts the server whenever it does not run, until ready returns nil.
func (s *server) launch(ready func() error, name string, args ...string) {
	s.t.Helper()
	testkit.Eventually(s.t, func() error {
		if s.cmd == nil || s.ended() {
			_ = os.Remove(filepath.Join(s.dir, "data/postmaster.pid")) // of a killed server
			log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			if err != nil {
				return err
			}
			defer func() { _ = log.Close() }()
			s.cmd = s.command(name, args...)
			s.cmd.Stdout, s.cmd.Stderr = log, log
			if err := s.cmd.Start(); err != nil {
				return err
			}
		}
		return ready()
	})
}

// ended reports whether the server has exited.
func (s *server) ended() bool {
	var status syscall.WaitStatus
	pid, err := syscall.Wait4(s.cmd.Process.Pid, &status, syscall.WNOHANG, nil)
	return err != nil || pid != 0
}

func (s *server) kill() {
	if s.cmd != nil {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
		s.cmd = nil
		testkit.AwaitOrphans(s.t, filepath.Join(s.dir, "data"))
	}
}

func (s *server) try(text string) (string, error) {
	out, err := s.command(s.client[0], append(s.client[1:len(s.client):len(s.client)], text)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// templates is a folder with new data directories. All tests copy them, because that is much faster than to make them.
var templates = struct {
	sync.Mutex
	dir string
}{}

func TestMain(m *testing.M) {
	if args := strings.Fields(os.Getenv("PHAROS_SERVE")); len(args) > 0 {
		serveForParent(args)
		return
	}
	if bin := os.Getenv("PHAROS_POSTGRESQL"); bin != "" { // Pharos finds a server outside the usual folders in PATH
		_ = os.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	}
	var err error
	templates.dir, err = os.MkdirTemp("", "pharos-")
	if err == nil {
		err = os.Chmod(templates.dir, 0o777) // for the users of the servers
	}
	if err != nil {
		panic(err)
	}
	code := m.Run()
	_ = os.RemoveAll(templates.dir)
	os.Exit(code)
}

// create makes a new data directory. The program gets its path after the last argument.
func (s *server) create(program string, args ...string) {
	s.t.Helper()
	template := filepath.Join(templates.dir, filepath.Base(program))
	func() {
		templates.Lock()
		defer templates.Unlock()
		if _, err := os.Stat(template); err != nil {
			args[len(args)-1] += template
			s.run(program, args...)
		}
	}()
	s.run("cp", "-r", template, "data")
}

func (s *server) sql(text string) string {
	s.t.Helper()
	out, err := s.try(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// documented returns the code below a comment on a page of docs.
func documented(t *testing.T, page, comment string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "<!-- "+comment+" -->\n```")
	_, section, _ = strings.Cut(section, "\n") // the language
	code, _, found := strings.Cut(section, "```")
	if !found {
		t.Fatalf("docs/%s has no %s", page, comment)
	}
	return code
}
