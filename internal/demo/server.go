package demo

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// withChildren runs its arguments, and passes SIGTERM on to all their processes. The kernel signals
// only the direct child of a demo that dies.
const withChildren = `trap 'trap "" TERM; kill 0; wait; exit 1' TERM; "$@" & wait $!`

// server is the PostgreSQL server of a site.
type server struct {
	site
	db   *database
	wire wire

	mu    sync.Mutex
	power context.Context // of the site's programs; nil while the site is killed
	off   context.CancelFunc
	child *child         // the last run of the server
	tasks sync.WaitGroup // rebuilds
}

func (s *server) dir() string  { return filepath.Join(s.db.dir, s.name) }
func (s *server) data() string { return filepath.Join(s.dir(), "data") }
func (s *server) log() string  { return filepath.Join(s.db.dir, s.name+".log") }

// behind returns the address on which the server itself listens. All others use its wire.
func (s *server) behind() netip.Addr { return s.database.Next() }

// own returns the connection of the server's owner.
func (s *server) own() string {
	return fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", s.behind(), s.db.Port)
}

// connectAsShop connects to the database of the shop, also while links are cut.
func (s *server) connectAsShop(ctx context.Context) (*pgconn.PgConn, error) {
	return pgconn.Connect(ctx, s.db.dsn(s.behind(), "shop", "shop"))
}

// command prepares a program of the site, which gets the signal when ctx ends or the demo dies.
func (s *server) command(ctx context.Context, signal syscall.Signal, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = s.dir()
	cmd.Env = append(siteEnvironment(s.name), "HOME="+s.dir(), "TMPDIR="+s.dir(), "LC_ALL=C", "PATH="+s.db.bin+":"+os.Getenv("PATH"),
		"PGPASSFILE="+filepath.Join(s.db.dir, "pgpass"), "REBUILD_SETTINGS="+filepath.Join(s.db.dir, s.name+".rebuild"))
	cmd.Cancel = func() error { return cmd.Process.Signal(signal) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: signal, Credential: s.db.owner}
	return cmd
}

// run runs a program of the site to its end.
func (s *server) run(ctx context.Context, args ...string) error {
	c, err := startChild(s.command(ctx, syscall.SIGTERM, "/bin/sh", append([]string{"-c", withChildren, "sh"}, args...)...), s.log())
	if err != nil {
		return err
	}
	<-c.ended
	if c.err != nil {
		return s.failed(args[0], c.err)
	}
	return nil
}

func (s *server) failed(what string, err error) error {
	return fmt.Errorf("%s at %s: %w; the end of %s:\n%s", what, s.name, err, s.log(), lastLines(s.log(), 5))
}

// start switches the site on, and waits until its server accepts connections.
func (s *server) start(ctx context.Context) error {
	s.mu.Lock()
	if s.power == nil {
		if err := s.wire.open(netip.AddrPortFrom(s.database, s.db.Port), netip.AddrPortFrom(s.behind(), s.db.Port)); err != nil {
			s.mu.Unlock()
			return err
		}
		s.power, s.off = context.WithCancel(context.Background())
	}
	s.mu.Unlock()
	if _, err := os.Stat(s.data()); err != nil {
		return nil // a rebuild was interrupted, and Pharos repeats it
	}
	return s.serve(ctx)
}

// serve starts the server unless it runs or the site is killed, and waits until it accepts connections.
func (s *server) serve(ctx context.Context) error {
	c, err := s.spawn()
	if c == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		conn, err := pgconn.Connect(ctx, s.db.dsn(s.behind(), "postgres", "postgres"))
		if err == nil {
			return conn.Close(ctx)
		}
		select {
		case <-c.ended:
			return s.failed("PostgreSQL", fmt.Errorf("ended with %s", c.how()))
		case <-ctx.Done():
			return s.failed("PostgreSQL", err)
		case <-time.After(pollEvery):
		}
	}
}

// spawn returns the process of the server, or nil if the site is killed. SIGQUIT ends a server like
// a crash, without a checkpoint. Unlike SIGKILL, it also ends its processes and frees its memory.
func (s *server) spawn() (c *child, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.power == nil {
		return nil, nil
	}
	if !s.child.running() {
		s.child, err = startChild(s.command(s.power, syscall.SIGQUIT, filepath.Join(s.db.bin, "postgres"), "-D", s.data(),
			"-h", s.behind().String(), "-p", strconv.Itoa(int(s.db.Port)),
			"-c", "config_file="+filepath.Join(s.db.dir, "postgresql.conf"), "-c", "cluster_name="+s.name), s.log())
	}
	return s.child, err
}

// kill crashes the server and a rebuild, and waits until they are gone.
func (s *server) kill() {
	s.mu.Lock()
	if s.power != nil {
		s.wire.close()
		s.off()
		s.power = nil
	}
	c := s.child
	s.mu.Unlock()
	if c != nil {
		<-c.ended
	}
	s.tasks.Wait()
}

// shutDown ends the server in order, if it runs, and waits until it is gone. The site stays on.
func (s *server) shutDown(ctx context.Context) error {
	s.mu.Lock()
	c := s.child
	s.mu.Unlock()
	if !c.running() {
		return nil
	}
	_ = syscall.Kill(c.pid, syscall.SIGINT) // it may have ended meanwhile
	select {
	case <-c.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// rebuild makes the server a replica with the script for production. The last of its arguments is
// the address of the primary.
func (s *server) rebuild(ctx context.Context, args []string) error {
	s.mu.Lock()
	power := s.power
	if power == nil {
		s.mu.Unlock()
		return fmt.Errorf("%s is killed", s.name)
	}
	s.tasks.Add(1)
	s.mu.Unlock()
	defer s.tasks.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(power, cancel)()
	if err := s.run(ctx, append([]string{"bash", filepath.Join(s.db.dir, "rebuild-postgresql")}, args...)...); err != nil {
		return err
	}
	return s.serve(ctx)
}

// rebuildSettings returns the settings of the script. It does not start the server, which must be a
// child of the demo to end with it.
func (s *server) rebuildSettings() string {
	quoted := func(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
	return fmt.Sprintf("bin=%s\ndata=%s\nconfig=%s\nown=%s\nstart=true\nstop='pg_ctl stop -D data -m fast'\n",
		quoted(s.db.bin), quoted(s.data()), quoted(filepath.Join(s.db.dir, "postgresql.conf")), quoted(s.own()))
}
