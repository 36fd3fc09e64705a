package dblog

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// mariaDB copies the binary log of a server with mariadb-binlog. Its Folder belongs to this copy alone.
type mariaDB struct{ Options }

func newMariaDB(o Options) Server {
	o.Folder = filepath.Join(o.Folder, "binlog", o.Dataset, o.Target)
	return &mariaDB{o}
}

// LimitLog does nothing: the log waits for the store on this node, and the server deletes it by its own settings.
func (*mariaDB) LimitLog(context.Context, []database.Login, Slot) (*Slot, error) { return nil, nil }

// binlog is a running copy of the log.
type binlog struct {
	*mariaDB
	client *sql.DB
	stop   context.CancelFunc // ends mariadb-binlog

	file, stream string // current file of the log, and its stream in the store
	stored       uint64 // bytes of it, with those that are on their way until storeAll returns
	uploads      uploads
	events       eventScanner
	rules        rules

	received uint64    // bytes in the folder
	advanced time.Time // when that number changed, or the log was complete

	mark      time.Time // all commits before it are before markAt in markFile
	markFile  string
	markAt    uint64
	completed bool // a mark was reached
	clock     serverClock
}

// Stream stores the log until ctx ends or an error occurs.
func (m *mariaDB) Stream(ctx context.Context, started func()) error {
	client, err := m.open()
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	if m, err = m.identified(ctx, client); err != nil {
		return err
	}
	b := &binlog{mariaDB: m, client: client}
	if err := b.resume(ctx); err != nil {
		return err
	}
	err = b.run(ctx, started)
	if errors.Is(err, ErrGap) && b.AfterGap && !b.completed { // the gap is the one that is known already
		b = &binlog{mariaDB: m, client: client}
		if err = b.beginFile(ctx); err == nil {
			err = b.run(ctx, started)
		}
	}
	return err
}

func (b *binlog) run(ctx context.Context, started func()) error {
	if err := errors.Join(os.RemoveAll(b.Folder), os.MkdirAll(b.Folder, 0o700)); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(b.Folder) }()
	defer b.uploads.stop()
	b.advanced = time.Now()
	copying, stop := context.WithCancel(ctx)
	defer stop()
	b.stop = stop
	id := fnv.New32a() // the server disconnects a replica with the same ID
	_, _ = io.WriteString(id, b.Folder)
	cmd, err := b.command(copying, "mariadb-binlog", "--read-from-remote-server", "--raw", "--stop-never",
		fmt.Sprint("--stop-never-slave-server-id=", id.Sum32()|1<<31), "--result-file="+b.Folder+"/", "--", b.file)
	if err != nil {
		return err
	}
	var messages bytes.Buffer
	cmd.Stderr = &messages
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("mariadb-binlog: %w: install the package mariadb-client", err)
	}
	ended := make(chan error, 1)
	supervise.Go(ctx, cmd.Wait, func(err error) { ended <- err })
	started()
	tick := time.Tick(interval)
	for {
		select {
		case err := <-ended:
			err = fmt.Errorf("mariadb-binlog: %w: %s", cmp.Or(err, io.EOF), strings.TrimSpace(messages.String()))
			if strings.Contains(messages.String(), cutLog) {
				err = fmt.Errorf("%w: a full disk or a crash has cut a file: %w", ErrGap, err)
			}
			return errors.Join(err, b.storeAll(ctx)) // the server may be lost
		case <-tick:
		}
		if err := b.store(ctx); err != nil {
			stop()
			<-ended
			return err
		}
	}
}

// cutLog is the error of a server whose file ends inside of an event. It never sends the files after that file.
const cutLog = "binlog truncated in the middle of event"

// open returns a client of the server.
func (m *mariaDB) open() (*sql.DB, error) { return m.openFor(replies) }

// openFor returns a client that waits for answers for a time, or without a limit if that is 0.
func (m *mariaDB) openFor(readTimeout time.Duration) (*sql.DB, error) {
	cfg, _, err := database.ParseMariaDB(m.DSN)
	if err != nil {
		return nil, err
	}
	cfg.Timeout, cfg.ReadTimeout = replies, readTimeout
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, err
	}
	client := sql.OpenDB(connector)
	client.SetMaxOpenConns(1)
	return client, nil
}

// command returns a program of the package mariadb-client that connects to the server. Arguments that come from the server
// must follow "--".
func (m *mariaDB) command(ctx context.Context, name string, args ...string) (*exec.Cmd, error) {
	cfg, ca, err := database.ParseMariaDB(m.DSN)
	if err != nil {
		return nil, err
	}
	options := []string{"--no-defaults", "--user=" + cfg.User}
	if cfg.Net == "unix" {
		options = append(options, "--socket="+cfg.Addr)
	} else {
		host, port, err := net.SplitHostPort(cfg.Addr)
		if err != nil {
			return nil, err
		}
		options = append(options, "--protocol=tcp", "--host="+host, "--port="+port)
	}
	switch {
	case ca != "":
		options = append(options, "--ssl-ca="+ca, "--ssl-verify-server-cert")
	case cfg.TLS != nil && cfg.TLS.InsecureSkipVerify:
		options = append(options, "--ssl", "--skip-ssl-verify-server-cert")
	case cfg.TLS != nil: // with the authorities of the system
		options = append(options, "--ssl", "--ssl-verify-server-cert")
	}
	cmd := exec.CommandContext(ctx, name, append(options, args...)...)
	cmd.Env = append(os.Environ(), "TZ=UTC", "LC_ALL=C", "MYSQL_PWD="+cfg.Passwd) // other users can read arguments
	return cmd, nil
}

// runProgram runs a program, and adds its messages to the error.
func runProgram(cmd *exec.Cmd, out io.Writer) error {
	var messages bytes.Buffer
	cmd.Stdout, cmd.Stderr = out, &messages
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd.Args[0], err, lastLines(messages.String()))
	}
	return nil
}

// lastLines returns the end of the messages of a program, which has the reason of a failure.
func lastLines(messages string) string {
	lines := strings.Split(strings.TrimSpace(messages), "\n")
	text := strings.Join(lines[max(0, len(lines)-5):], "\n")
	return text[max(0, len(text)-2000):]
}

// resume finds the end of the stored log. If a new base backup will follow a gap, it begins a new file: streams are sorted
// by the time of their file, and the new stream must come after those of a former primary.
func (b *binlog) resume(ctx context.Context) error {
	files, err := binlogFiles(ctx, b.client)
	if err != nil {
		return err
	}
	err = b.noteBranch(b.find(ctx, files))
	if !errors.Is(err, ErrGap) || !b.AfterGap {
		return err
	}
	return b.beginFile(ctx)
}

// beginFile continues with a new file of the log.
func (b *binlog) beginFile(ctx context.Context) error {
	if _, err := b.client.ExecContext(ctx, "FLUSH BINARY LOGS"); err != nil {
		return err
	}
	files, err := binlogFiles(ctx, b.client)
	if err != nil {
		return err
	}
	b.file, b.stored = files[len(files)-1].name, 0
	b.stream, err = b.streamOf(ctx, b.file)
	return err
}

// binlogFile is a file of the log on the server.
type binlogFile struct {
	name string
	size uint64
}

// binlogFiles returns the files of the log. The last file is the current file.
func binlogFiles(ctx context.Context, client *sql.DB) ([]binlogFile, error) {
	rows, err := client.QueryContext(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	var files []binlogFile
	for rows.Next() {
		var f binlogFile
		if err := rows.Scan(&f.name, &f.size); err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	if len(files) == 0 && rows.Err() == nil {
		return nil, errors.New("the server has no binary log: set log_bin")
	}
	return files, rows.Err()
}

// find finds the last file of which a part is stored.
func (b *binlog) find(ctx context.Context, files []binlogFile) (err error) {
	for _, f := range slices.Backward(files) {
		b.stream, err = b.streamOf(ctx, f.name)
		if err != nil {
			return err
		}
		later, err := b.laterStream(ctx)
		if err != nil {
			return err
		}
		if later != "" && !b.KeepBranch { // another server has been the primary since then
			return ErrGap
		}
		b.file = f.name
		b.stored, err = b.Log.last(ctx, b.stream, f.size)
		if err != nil {
			return err
		}
		switch {
		case b.stored == 0:
		case later != "" && serverOf(later) != serverOf(b.stream):
			return ErrFormer
		case later != "", b.stored > f.size: // the server lost the end of its log in a crash
			return ErrGap
		default:
			return nil
		}
	}
	if b.KeepBranch && b.restoreID == "" && b.lastRestoreID() != "" { // its successors would have the ID too
		return ErrFormer
	}
	return ErrGap // or another server was promoted, which has a log of its own
}

var binlogHeader = regexp.MustCompile(`(?m)^#(\d{6} +\d+:\d\d:\d\d) server id (\d+) .*Start: binlog`)

// streamOf returns the name of the stream of a file. It is unique, and sorts by time also after a failover.
func (m *mariaDB) streamOf(ctx context.Context, file string) (string, error) {
	if !filepath.IsLocal(file) || strings.Contains(file, "/") { // it becomes a part of paths and keys
		return "", fmt.Errorf("found the binary log %q, expected the name of a file", file)
	}
	cmd, err := m.command(ctx, "mariadb-binlog", "--read-from-remote-server", "--stop-position=5", "--", file)
	if err != nil {
		return "", err
	}
	var out bytes.Buffer
	if err := runProgram(cmd, &out); err != nil {
		return "", err
	}
	found := binlogHeader.FindSubmatch(out.Bytes())
	if found == nil {
		return "", fmt.Errorf("%s has no header", file)
	}
	created, err := time.Parse("060102 15:04:05", strings.Join(strings.Fields(string(found[1])), " "))
	if err != nil {
		return "", err
	}
	return m.streamName(uint32(created.Unix()), string(found[2]), file), nil
}

func (m *mariaDB) streamName(created uint32, server, file string) string {
	if m.restoreID != "" {
		server += "." + m.restoreID
	}
	return fmt.Sprintf("%08X-%s-%s", created, server, file)
}

// createdAt returns the time in the name of a stream, in seconds since 1970.
func createdAt(stream string) uint32 {
	digits, _, _ := strings.Cut(stream, "-")
	created, _ := strconv.ParseUint(digits, 16, 32) // streamName has written it
	return uint32(created)
}

// linkStream returns the stream of the piece that begins at the end of a complete file, and has the name of the next stream.
// The file itself does not show that it is complete if the server has crashed. The name sorts between the two streams.
func linkStream(stream string) string { return stream + "_next" }

// store stores the new part of the log, and reports the time up to which it is complete.
func (b *binlog) store(ctx context.Context) error {
	if b.mark.IsZero() {
		now := time.Now()
		if err := b.clock.read(ctx, b.client); err != nil {
			return err
		}
		status := b.client.QueryRowContext(ctx, "SHOW MASTER STATUS")
		if err := status.Scan(&b.markFile, &b.markAt, &b.rules.only, &b.rules.ignored); err != nil {
			return err
		}
		b.mark = now
	}
	if err := b.storeAll(ctx); err != nil {
		return err
	}
	if later := compareFiles(b.file, b.markFile); later < 0 || later == 0 && b.stored < b.markAt {
		return b.checkProgress()
	}
	if b.Inexact != nil {
		reason, err := b.rules.broken(ctx, b.client)
		if reason == "" && err == nil {
			reason, err = b.changedSettings(ctx)
		}
		if err != nil {
			return err
		}
		b.Inexact(reason)
	}
	b.Complete(Mark{b.mark, position(b.stream, b.stored)})
	b.mark, b.completed, b.advanced = time.Time{}, true, time.Now()
	b.clock.stored = b.clock.server
	return nil
}

// checkProgress returns an error if the rest of the log does not arrive. mariadb-binlog ignores writes that have failed.
func (b *binlog) checkProgress() error {
	size, err := sizeOf(b.Folder)
	if size != b.received {
		b.received, b.advanced = size, time.Now()
	}
	if err == nil && time.Since(b.advanced) > time.Minute {
		err = fmt.Errorf("the copy of %s does not advance: check the free space in %s", b.file, b.Folder)
	}
	return err
}

// storeAll stores all of the log in the folder.
func (b *binlog) storeAll(ctx context.Context) error {
	for {
		more, err := b.storeNext(ctx)
		if err != nil || !more {
			return errors.Join(err, b.await(ctx, 0))
		}
	}
}

// compareFiles compares names such as bin.000012. The number can have more digits.
func compareFiles(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// storeNext stores a piece, and reports whether more of the log had arrived before. Later events wait
// for the next interval: under steady commits, the log would otherwise never be reported as complete.
func (b *binlog) storeNext(ctx context.Context) (bool, error) {
	next, err := b.next() // before the current file is read, which is then complete
	if err != nil {
		return false, err
	}
	path := filepath.Join(b.Folder, b.file)
	data, err := b.readEvents(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return false, nil // not received yet
	case err != nil:
		return false, err
	case len(data) > 0:
		if err := b.add(ctx, b.stream, data); err != nil {
			return false, err
		}
		b.stored += uint64(len(data))
		return b.stored < b.events.end || next != "", nil
	case next == "":
		return false, nil
	}
	if err := b.checkEnd(ctx); err != nil {
		return false, err
	}
	header, err := readAt(filepath.Join(b.Folder, next), 0, 13)
	if err != nil || len(header) < 13 {
		return false, err
	}
	stream := b.streamOfHeader(header, next)
	if b.clock.misdates(createdAt(stream), createdAt(b.stream)) {
		stream = b.streamName(createdAt(b.stream), serverID(header), next)
		// Only the link knows that name, so a new connection needs a later file. Without one, it notes a gap.
		_, _ = b.client.ExecContext(ctx, "FLUSH BINARY LOGS")
	}
	if err := b.add(ctx, linkStream(b.stream), []byte(stream)); err != nil {
		return false, err
	}
	b.file, b.stream, b.stored, b.events = next, stream, 0, eventScanner{}
	return true, os.Remove(path)
}

// readEvents returns the next part of the current file that has only whole and intact events.
func (b *binlog) readEvents(path string) ([]byte, error) {
	if b.events.end <= b.stored {
		statements, err := b.events.scan(path, b.stored)
		if err != nil {
			return nil, err
		}
		if statements {
			b.rules.statement = time.Now()
		}
	}
	return readAt(path, b.stored, int64(min(b.events.end-min(b.events.end, b.stored), largest)))
}

// checkEnd returns an error unless all of the current file is stored. A restore would not notice that its end is missing.
func (b *binlog) checkEnd(ctx context.Context) error {
	if b.events.closed {
		return nil
	}
	files, err := binlogFiles(ctx, b.client) // the server has crashed, or the disk of this node was full
	if err == nil && !slices.Contains(files, binlogFile{b.file, b.stored}) {
		err = fmt.Errorf("the copy of %s is incomplete: check the free space in %s", b.file, b.Folder)
	}
	return err
}

// next returns the file after the current file, or "".
func (b *binlog) next() (string, error) {
	list, err := os.ReadDir(b.Folder)
	next := ""
	for _, f := range list {
		if compareFiles(f.Name(), b.file) > 0 && (next == "" || compareFiles(f.Name(), next) < 0) {
			next = f.Name()
		}
	}
	return next, err
}

func readAt(path string, offset uint64, most int64) ([]byte, error) {
	f, err := bounded.Open(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.NewSectionReader(f, int64(offset), most))
}

// add sends a piece to the store.
func (b *binlog) add(ctx context.Context, stream string, data []byte) error {
	p := Piece{Stream: stream, From: b.stored, To: b.stored + uint64(len(data))}
	b.uploads.add(ctx, b.Log, p, content{data, b.clock.date(p)})
	return b.await(ctx, inFlight)
}

// await returns when at most so many pieces are on their way. While the store is unreachable, the log grows in the
// folder. It ends mariadb-binlog when that is full.
func (b *binlog) await(ctx context.Context, most int) error {
	_, err := b.uploads.wait(ctx, most, func() error {
		if b.full() {
			b.stop()
		}
		return nil
	})
	return err
}

// full reports whether the folder has reached the limit, or the rest of its disk is needed by the node itself.
func (b *binlog) full() bool {
	const reserve = 1 << 30
	size, err := sizeOf(b.Folder)
	var disk unix.Statfs_t
	if err = errors.Join(err, unix.Statfs(b.Folder, &disk)); err != nil || size > b.Limit {
		return true
	}
	block := uint64(disk.Bsize)
	return disk.Bavail*block < min(reserve, disk.Blocks*block/10)
}

func sizeOf(dir string) (size uint64, err error) {
	list, err := os.ReadDir(dir)
	for _, f := range list {
		if info, err := f.Info(); err == nil {
			size += uint64(info.Size())
		}
	}
	return size, err
}
