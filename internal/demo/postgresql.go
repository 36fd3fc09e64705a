package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const (
	oldestPostgreSQL = 15
	databasesDir     = "databases" // in the demo's folder; for root, a link
	outsidePrefix    = "pharos-demo-"
	backLink         = "demo" // in a folder outside the demo's: the link that should point to it
)

var errNoPostgreSQL = errors.New("the shop has no database: install the package postgresql (15 or newer), and start the demo again")

// installation is a PostgreSQL that the demo can run.
type installation struct {
	bin   string
	owner *syscall.Credential // of the servers; nil for the user of the demo
}

// findPostgreSQL returns the first usable installation: that of the last run, which can read its
// data, then the one in PATH, then the newest of Debian.
func findPostgreSQL(ctx context.Context, last string) (installation, error) {
	owner, err := serverOwner()
	if err != nil {
		return installation{}, err
	}
	dirs, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if found, err := exec.LookPath("initdb"); err == nil {
		if target, err := filepath.EvalSymlinks(found); err == nil {
			dirs = append(dirs, filepath.Dir(target))
		}
	}
	if last != "" {
		dirs = append(dirs, last)
	}
	for _, dir := range slices.Backward(dirs) {
		if in := (installation{dir, owner}); in.usable(ctx) {
			return in, nil
		}
	}
	return installation{}, errNoPostgreSQL
}

// serverOwner returns the user nobody for root, because PostgreSQL refuses to run as root.
func serverOwner() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("nobody")
	if err != nil {
		return nil, fmt.Errorf("the shop has no database, because PostgreSQL can't run as root: %w", err)
	}
	uid, _ := strconv.ParseUint(u.Uid, 10, 32)
	gid, _ := strconv.ParseUint(u.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

var majorVersion = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// usable reports whether the installation is complete and new enough, and its owner can run it.
func (in installation) usable(ctx context.Context) bool {
	for _, name := range []string{"initdb", "pg_basebackup", "pg_rewind", "pg_waldump", "psql"} {
		if _, err := os.Stat(filepath.Join(in.bin, name)); err != nil {
			return false
		}
	}
	cmd := exec.CommandContext(ctx, filepath.Join(in.bin, "postgres"), "--version")
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: in.owner}
	cmd.Env = []string{"LC_ALL=C"}
	out, _ := cmd.Output()
	m := majorVersion.FindSubmatch(out)
	if m == nil {
		return false
	}
	version, _ := strconv.Atoi(string(m[1]))
	return version >= oldestPostgreSQL
}

// give makes a file the property of the servers.
func (in installation) give(path string) error {
	if in.owner == nil {
		return nil
	}
	return os.Lchown(path, int(in.owner.Uid), int(in.owner.Gid))
}

// makeFolder creates the folder of the servers. Another user can't enter the home of root, so
// that the folder is then in /var/tmp, with a link to it.
func (in installation) makeFolder(link string) error {
	if in.owner == nil {
		return os.Mkdir(link, 0o700)
	}
	parent := "/var/tmp"
	if _, err := os.Stat(parent); err != nil {
		parent = "/tmp"
	}
	removeOrphans(parent)
	dir, err := os.MkdirTemp(parent, outsidePrefix)
	if err != nil {
		return err
	}
	return errors.Join(os.Chmod(dir, 0o755), os.Symlink(dir, link), os.Symlink(link, filepath.Join(dir, backLink)))
}

// checkOwn returns an error if another user controls the folder of the servers. After a cleanup
// of /var/tmp, anybody can create a folder or a link with its name.
func checkOwn(dir string) error {
	if target, err := os.Readlink(dir); err == nil {
		dir = target
	}
	info, err := os.Lstat(dir)
	if err == nil && (!info.IsDir() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() || info.Mode()&0o022 != 0) {
		return fmt.Errorf("%s is not a folder that only you can change", dir)
	}
	return err
}

// removeOrphans deletes the servers of root's demos whose folders were deleted.
func removeOrphans(parent string) {
	dirs, _ := filepath.Glob(filepath.Join(parent, outsidePrefix+"*"))
	for _, dir := range dirs {
		info, err := os.Lstat(dir)
		if err != nil || !info.IsDir() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
			continue
		}
		link, err := os.Readlink(filepath.Join(dir, backLink))
		if err != nil {
			continue
		}
		if target, err := os.Readlink(link); errors.Is(err, fs.ErrNotExist) || err == nil && target != dir {
			_ = os.RemoveAll(dir) // the next demo tries again
		}
	}
}

// environment returns the environment of a node at a site.
func environment(site string) []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PG") })
	return append(env, siteEnvironment(site)...)
}

// siteEnvironment makes a program name its site in each connection to a database, so that a wire can
// tell which link the connection uses. It inherits nothing: the servers may belong to another user.
func siteEnvironment(site string) []string {
	return []string{"PGOPTIONS=" + siteOption(site), "PGSSLMODE=disable", "PGGSSENCMODE=disable"}
}
