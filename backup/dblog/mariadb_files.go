package dblog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// hasFiles reports whether a base backup is the output of mariadb-backup.
func hasFiles(base *bufio.Reader) bool {
	head, _ := base.Peek(len(streamMagic)) // the next read has the error too
	return string(head) == streamMagic
}

// localStream returns the stream of the current file of the log, or an error unless that file is on this host. An address
// proves nothing: behind a tunnel, mariadb-backup would copy the files of another server.
func (m *mariaDB) localStream(ctx context.Context, client *sql.DB) (string, error) {
	var base string
	if err := client.QueryRowContext(ctx, "SELECT @@log_bin_basename").Scan(&base); err != nil {
		return "", err
	}
	files, err := binlogFiles(ctx, client)
	if err != nil {
		return "", err
	}
	file := files[len(files)-1].name
	stream, err := m.streamOf(ctx, file)
	if err != nil {
		return "", err
	}
	path := filepath.Join(filepath.Dir(base), file)
	if errors.Is(unix.Access(path, unix.R_OK), os.ErrPermission) { // like mariadb-backup
		return "", fmt.Errorf("this node may not read %s: on the host of the server, install the drop-in mariadb-backup.conf", path)
	}
	header, err := readAt(path, 0, 13)
	if refused := safepath.Refusal(err); refused != nil {
		return "", refused
	}
	if len(header) < 13 || m.streamOfHeader(header, file) != stream {
		return "", errors.New("the server is on another host")
	}
	return stream, nil
}

// streamOfHeader returns the stream of a file that begins with these 13 bytes.
func (m *mariaDB) streamOfHeader(header []byte, file string) string {
	return m.streamName(binary.LittleEndian.Uint32(header[4:]), serverID(header), file)
}

func serverID(header []byte) string { return fmt.Sprint(binary.LittleEndian.Uint32(header[9:])) }

var filesPosition = regexp.MustCompile(`(?m)^\[\d+\] [-\d: ]+ MySQL binlog position: filename '([^']+)', position '(\d+)'`)

// startFileCopy starts mariadb-backup, or returns the reason why it can't be used.
func (m *mariaDB) startFileCopy(ctx context.Context, client *sql.DB) (*BaseBackup, error) {
	stream, err := m.localStream(ctx, client)
	if err != nil {
		return nil, err
	}
	if _, err := list(ctx, client, "SHOW ENGINE INNODB STATUS"); err != nil {
		return nil, fmt.Errorf("mariadb-backup needs the privilege PROCESS: %w", err)
	}
	own, err := readSettings(ctx, client, pluginsOfFiles)
	if err != nil {
		return nil, err
	}
	host, err := readHost(ctx, client, time.Now())
	if err != nil {
		return nil, err
	}
	first := bytes.NewReader(streamOfFile(settingsOfFiles, "[mysqld]\n"+own.String()+host.comment()))
	running, cancel := context.WithCancelCause(ctx)
	out, in := io.Pipe()
	whole, messages := bufio.NewReaderSize(out, 1<<20), &backupMessages{}
	wait, err := m.startBackupProgram(running, client, lockGuard{in, messages, cancel}, messages)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	var copying supervise.WaitGroup
	b := &BaseBackup{Reader: io.MultiReader(first, whole), Position: position(stream, 0), stop: func() {
		cancel(nil)
		_ = out.Close()
		copying.Wait()
	}}
	copying.Go(ctx, func() {
		if err := wait(); err != nil {
			in.CloseWithError(fmt.Errorf("mariadb-backup has failed: %w: %s", cmp.Or(context.Cause(running), err), lastLines(string(messages.tail))))
			return
		}
		in.CloseWithError(m.setEnd(ctx, b, messages.tail))
	})
	if _, err := whole.Peek(whole.Size()); err != nil { // it writes some kilobytes before it opens the tables
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// startBackupProgram starts mariadb-backup in its confinement. The caller must call wait.
func (m *mariaDB) startBackupProgram(ctx context.Context, client *sql.DB, out, messages io.Writer) (wait func() error, err error) {
	temporary, err := os.MkdirTemp("", "pharos-backup-")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(temporary) // it is empty
		}
	}()
	cmd, err := m.command(ctx, "mariadb-backup", "--backup", "--stream=mbstream", "--target-dir="+temporary)
	if err != nil {
		return nil, err
	}
	cmd.Env = append(cmd.Env, "TMPDIR="+temporary)
	cmd.Stdout, cmd.Stderr = out, messages
	cmd.SysProcAttr = &syscall.SysProcAttr{AmbientCaps: readCapability()}
	confined, err := m.confine(ctx, client, cmd.Path, temporary)
	if err != nil {
		return nil, err
	}
	defer confined.Close()
	if err := confined.start(ctx, cmd); err != nil {
		return nil, fmt.Errorf("mariadb-backup has failed: %w", err)
	}
	return func() error {
		defer os.RemoveAll(temporary)
		return cmd.Wait()
	}, nil
}

// setEnd sets the position at which a copy of files ends. It can be in a later file than at the start.
func (m *mariaDB) setEnd(ctx context.Context, b *BaseBackup, messages []byte) error {
	end, err := findPosition(filesPosition, messages)
	if err != nil {
		return err
	}
	stream, err := m.streamOf(ctx, end.file)
	b.EndsIn, b.End = position(stream, 0), end.offset
	return err
}

// readCapability returns CAP_DAC_READ_SEARCH if the node has it. Other programs that the node starts get no capability.
func readCapability() []uintptr {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	if err != nil || sets[0].Permitted&(1<<unix.CAP_DAC_READ_SEARCH) == 0 {
		return nil
	}
	return []uintptr{unix.CAP_DAC_READ_SEARCH}
}

// backupMessages keeps the last messages of mariadb-backup, which has some for each file.
type backupMessages struct {
	mu     sync.Mutex
	tail   []byte
	locked bool // the server waits for mariadb-backup
}

func (m *backupMessages) Write(p []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tail = append(m.tail[max(0, len(m.tail)-32<<10):], p...)
	recent := m.tail[max(0, len(m.tail)-len(p)-100):]
	m.locked = (m.locked || bytes.Contains(recent, []byte("BACKUP STAGE BLOCK_"))) && !bytes.Contains(recent, []byte("All tables unlocked"))
	return len(p), nil
}

// storeStallTimeout is the time for which the server may wait for the store.
const storeStallTimeout = 5 * time.Second

var errStoreStalls = errors.New("the store was too slow while the server was locked")

// lockGuard ends mariadb-backup if its output stalls while it blocks commits. A backup must never stop a database.
type lockGuard struct {
	to       io.Writer
	messages *backupMessages
	end      func(cause error)
}

func (g lockGuard) Write(p []byte) (int, error) {
	written := make(chan struct{})
	defer close(written)
	watch := time.AfterFunc(storeStallTimeout, func() {
		for { // the lock can follow while the output stalls
			g.messages.mu.Lock()
			locked := g.messages.locked
			g.messages.mu.Unlock()
			if locked {
				g.end(errStoreStalls)
				return
			}
			select {
			case <-written:
				return
			case <-time.After(interval):
			}
		}
	})
	defer watch.Stop()
	return g.to.Write(p)
}

// linkedTables selects the tables with the flag for a DATA DIRECTORY (64). The names in InnoDB are those of files.
const linkedTables = `SELECT DISTINCT CONVERT(CONVERT(BINARY SUBSTRING_INDEX(name, '/', 1) USING filename) USING utf8mb4) AS db,
  CONVERT(CONVERT(BINARY SUBSTRING_INDEX(SUBSTRING_INDEX(name, '/', -1), '#', 1) USING filename) USING utf8mb4) AS name
FROM information_schema.innodb_sys_tables WHERE flag & 64 AND name NOT LIKE '%/#%' AND name NOT LIKE BINARY '%/FTS\_0%'`

// adoptLinkedTables follows a copy of files. It copies the tables that had a DATA DIRECTORY, and have lost their link.
// They still have the flag for it, with which OPTIMIZE TABLE and other rebuilds in place crash the server.
// Without NO_DIR_IN_CREATE, MariaDB 11.8 copies a partition to its former directory, despite skip-symbolic-links.
// A table that a prepared XA transaction locks (error 1205) stays as it is: see linkedTableWarnings.
const adoptLinkedTables = `DELIMITER ;;
BEGIN NOT ATOMIC
  DECLARE backtick CHAR CHARACTER SET utf8mb4 DEFAULT CHAR(96);
  DECLARE CONTINUE HANDLER FOR 1205 BEGIN END;
  FOR linked IN (` + linkedTables + `)
  DO
    EXECUTE IMMEDIATE CONCAT('SET STATEMENT sql_mode = ''ALLOW_INVALID_DATES,NO_DIR_IN_CREATE'', ',
      'foreign_key_checks = 0, check_constraint_checks = 0 FOR ALTER TABLE ', backtick, REPLACE(linked.db, backtick, REPEAT(backtick, 2)), backtick, '.',
      backtick, REPLACE(linked.name, backtick, REPEAT(backtick, 2)), backtick, ' FORCE, ALGORITHM = COPY');
  END FOR;
END;;
DELIMITER ;
`

// linkedTableWarnings names the tables of a restored server that adoptLinkedTables has skipped.
// A failure is a warning too, because the data is restored.
func (m *mariaDB) linkedTableWarnings(ctx context.Context) []string {
	var tables []string
	client, err := m.open()
	if err == nil {
		defer func() { _ = client.Close() }()
		tables, err = list(ctx, client, "SELECT CONCAT(db, '.', name) FROM ("+linkedTables+") linked ORDER BY 1")
	}
	if err != nil {
		return []string{"the tables that had a DATA DIRECTORY were not checked: " + err.Error()}
	}
	if len(tables) == 0 {
		return nil
	}
	return []string{"OPTIMIZE TABLE can crash the server for tables that had a DATA DIRECTORY and were locked. " +
		"End the transactions that XA RECOVER lists, and run ALTER TABLE … FORCE, ALGORITHM = COPY for " + strings.Join(tables, ", ")}
}

// unpackFiles restores the output of mariadb-backup to an empty directory, and returns its position in the log.
func (d serverDirectory) unpackFiles(ctx context.Context, base io.Reader) (logPosition, error) {
	unpack := d.asOwner(ctx, "mbstream", "--extract", "--directory="+d.path)
	unpack.Stdin = base
	if err := runProgram(unpack, nil); err != nil {
		return logPosition{}, err
	}
	// Such a link leads to a table of the live server. The copy of the table is beside the link.
	err := fs.WalkDir(d.files.FS(), ".", func(path string, _ os.DirEntry, err error) error {
		if err == nil && filepath.Ext(path) == ".isl" {
			err = d.files.Remove(path)
		}
		return err
	})
	if err != nil {
		return logPosition{}, err
	}
	if err := d.prepareFiles(ctx); err != nil {
		return logPosition{}, err
	}
	return positionOfFiles(d.files.Root)
}

// prepareFiles makes the unpacked files consistent.
func (d serverDirectory) prepareFiles(ctx context.Context) error {
	layout, err := d.files.ReadFile(layoutFile)
	if err = cmp.Or(err, d.files.put(layoutFile, safeLayout(layout))); err != nil {
		return err
	}
	argv := prepareCommand(d.path)
	if err := runProgram(d.asOwner(ctx, argv[0], argv[1:]...), nil); err != nil {
		return fmt.Errorf("%w\nmariadb-backup needs the version of the server that was copied, and its keys if the files are encrypted", err)
	}
	return nil
}

// positionOfFiles returns the position in the log at which mariadb-backup has made the copy in a directory.
func positionOfFiles(dir *os.Root) (logPosition, error) {
	info, err := dir.ReadFile("xtrabackup_binlog_info")
	if errors.Is(err, os.ErrNotExist) { // since 11.1
		info, err = dir.ReadFile("mariadb_backup_binlog_info")
	}
	if err != nil {
		return logPosition{}, err
	}
	return findPosition(binlogInfo, info)
}

var binlogInfo = regexp.MustCompile(`^([^\t]+)\t(\d+)`)
