package dblog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// mariadb-backup follows links with the rights of the node, and the user of the server can place one at any time. So
// the kernel lets it read only the files of that user, and those that a program needs: see landlock(7).

// publicFiles are those that a program needs to start, to resolve a name and to verify a certificate.
var publicFiles = []string{
	"/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/usr/lib64", "/usr/share", "/usr/local/lib", "/usr/local/share",
	"/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/proc/cpuinfo", "/proc/meminfo", "/sys/devices",
	"/etc/ld.so.cache", "/etc/localtime", "/etc/passwd", "/etc/nsswitch.conf", "/etc/hosts", "/etc/host.conf", "/etc/resolv.conf",
	"/etc/gai.conf", "/etc/services", "/etc/ssl/certs", "/etc/ssl/openssl.cnf", "/etc/pki/ca-trust", "/etc/pki/tls/certs",
	"/etc/pki/tls/openssl.cnf", "/etc/crypto-policies",
}

// serverPaths selects the files and folders that a server may have outside of its data directory. For a table, that is
// its DATA DIRECTORY, which may get more tables during the copy.
const serverPaths = `SELECT REGEXP_REPLACE(variable_value, '^FILE:', '') FROM information_schema.global_variables WHERE variable_name IN
('innodb_data_home_dir', 'innodb_log_group_home_dir', 'innodb_undo_directory', 'aria_log_dir_path', 'log_bin_index',
'file_key_management_filename', 'file_key_management_filekey')
UNION SELECT REGEXP_REPLACE(filename, up, '') FROM information_schema.innodb_sys_tablespaces,
(SELECT '/[^/]*$' AS up UNION SELECT '/[^/]*/[^/]*$') AS levels WHERE filename LIKE '/%'`

// confinement is the set of files that a program may read.
type confinement struct {
	rules   *os.File // nil if the node has no more rights than the server
	owner   *syscall.Stat_t
	allowed map[string]bool // by real path
}

// confine returns the confinement of a mariadb-backup with a folder for temporary files. The caller must close it.
func (m *mariaDB) confine(ctx context.Context, client *sql.DB, program, temporary string) (*confinement, error) {
	var folder string
	if err := client.QueryRowContext(ctx, "SELECT @@datadir").Scan(&folder); err != nil {
		return nil, err
	}
	if err := safepath.CheckTree(ctx, folder); err != nil { // unlike the kernel, it names the link
		return nil, err
	}
	info, err := safepath.Stat(folder)
	if err != nil {
		return nil, err
	}
	c := &confinement{owner: info.Sys().(*syscall.Stat_t), allowed: map[string]bool{}}
	if int(c.owner.Uid) == os.Geteuid() && readCapability() == nil {
		return c, nil
	}
	paths, err := list(ctx, client, serverPaths)
	if err != nil {
		return nil, err
	}
	attributes := unix.LandlockRulesetAttr{Handled_access_fs: unix.LANDLOCK_ACCESS_FS_READ_FILE}
	fd, _, number := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attributes)), unsafe.Sizeof(attributes), 0)
	if number != 0 {
		return nil, fmt.Errorf("mariadb-backup needs Landlock in the kernel, and the drop-in mariadb-backup.conf: %w", number)
	}
	c.rules = os.NewFile(fd, "landlock")
	_, authority, _ := database.ParseMariaDB(m.DSN) // the caller has parsed it
	real, _ := filepath.EvalSymlinks(program)       // the start reports a missing program
	for _, path := range append([]string{real, filepath.Dir(real) + "/../lib", temporary, authority}, publicFiles...) {
		if f, missing := os.OpenFile(path, unix.O_PATH, 0); missing == nil {
			err = errors.Join(err, c.allow(f), f.Close())
		}
	}
	for _, path := range append(paths, folder) {
		if !filepath.IsAbs(path) {
			path = filepath.Join(folder, path)
		}
		err = errors.Join(err, c.allowOwn(path))
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// allowOwn allows a file that the server can read, or a folder that it owns with the targets of the links below it.
func (c *confinement) allowOwn(path string) error {
	f, err := safepath.Open(path, unix.O_PATH, 0)
	if err != nil {
		return nil // mariadb-backup fails if it needs that file
	}
	defer f.Close()
	var s unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &s); err != nil {
		return err
	}
	readable := s.Mode&unix.S_IROTH != 0 || s.Gid == c.owner.Gid && s.Mode&unix.S_IRGRP != 0 // such as the keys of encrypted tables
	isFile, real := s.Mode&unix.S_IFMT == unix.S_IFREG, safepath.RealPath(f)
	permitted := s.Uid == c.owner.Uid || isFile && readable
	if !permitted || c.allowed[real] {
		return nil
	}
	c.allowed[real] = true
	if err := c.allow(f); err != nil {
		return err
	}
	return filepath.WalkDir(real, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.Type() != fs.ModeSymlink {
			return nil // tables come and go
		}
		return c.allowOwn(path)
	})
}

// allow lets the program read an open file, or all files below an open folder.
func (c *confinement) allow(f *os.File) error {
	rule := unix.LandlockPathBeneathAttr{Allowed_access: unix.LANDLOCK_ACCESS_FS_READ_FILE, Parent_fd: int32(f.Fd())}
	_, _, number := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, c.rules.Fd(), unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0)
	if number != 0 {
		return fmt.Errorf("let mariadb-backup read %s: %w", f.Name(), number)
	}
	return nil
}

// start starts a program inside of the confinement.
func (c *confinement) start(ctx context.Context, cmd *exec.Cmd) error {
	if c.rules == nil {
		return cmd.Start()
	}
	started := make(chan error, 1)
	supervise.Go(ctx, func() error {
		runtime.LockOSThread() // the rules last for this thread, so it must end with the goroutine
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return err
		}
		if _, _, number := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, c.rules.Fd(), 0, 0); number != 0 {
			return fmt.Errorf("confine mariadb-backup: %w", number)
		}
		return cmd.Start()
	}, func(err error) { started <- err })
	return <-started
}

// Close frees the rules. A program that was started stays confined.
func (c *confinement) Close() error {
	if c.rules == nil {
		return nil
	}
	return c.rules.Close()
}
