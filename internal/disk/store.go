package disk

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/bounded"
	"github.com/scloudstack/pharos/policy"
)

// The database file. Each value outside meta starts with its CRC-32C (4 bytes, big endian), so that
// corrupt entries are ignored.
//
//	bucket  key             value
//	sealed  kind NUL key    cluster.Sealed
//	health  target          policy.HealthEntry
//	meta    "format"        one byte, 1
//	meta    "stamp"         time when the node last served (RFC 3339)
//	meta    "incarnation"   of the last start (8 bytes, big endian)
//	meta    "chain"         name of the node's audit chain
//	meta    "refilling"     exists while the node copies all entries from its peers
//	meta    "keys"          current and former public keys by node (JSON, keys in base64)
//	meta    "events"        events of the last day that the node has seen (JSON)
//	meta    "charts"        values of the dashboard's charts (gob, because JSON has no unknown number)
const (
	// ConfigurationFile is a copy of the last confirmed configuration.
	ConfigurationFile = "configuration.json"

	DatabaseFile = "state.db"
	storeFormat  = 1
)

var (
	bucketSealed   = []byte("sealed")
	bucketHealth   = []byte("health")
	bucketMeta     = []byte("meta")
	keyFormat      = []byte("format")
	keyStamp       = []byte("stamp")
	keyIncarnation = []byte("incarnation")
	keyChain       = []byte("chain")
	keyKeys        = []byte("keys")
	keyRefilling   = []byte("refilling")
	keyEvents      = []byte("events")
	keyCharts      = []byte("charts")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// errCorrupt is the error of a damaged database.
var errCorrupt = errors.New("the file is damaged")

// errNewer is the error of a database from a later release. It is not replaced: after an
// accidental downgrade its orders are still needed.
var errNewer = errors.New("the file was written by a later release")

// contents are the contents of the database, as the batch that writes them.
type contents struct {
	batch
	invalid int // number of ignored values with a wrong checksum or format
}

// batch is the input of a transaction.
type batch struct {
	forget  map[policy.EntryKey]bool // entries to remove, before entries are written
	entries map[policy.EntryKey]*cluster.Sealed
	kinds   map[policy.Kind]int // number of entries of each kind
	health  map[policy.TargetID]policy.HealthEntry
	stamp   time.Time // zero leaves the stored stamp
	marks   Marks     // zero fields leave the stored marks
}

func newBatch() batch {
	return batch{
		forget: map[policy.EntryKey]bool{}, entries: map[policy.EntryKey]*cluster.Sealed{},
		kinds: map[policy.Kind]int{}, health: map[policy.TargetID]policy.HealthEntry{},
	}
}

func (b batch) clone() batch {
	b.forget, b.entries = maps.Clone(b.forget), maps.Clone(b.entries)
	b.kinds, b.health = maps.Clone(b.kinds), maps.Clone(b.health)
	return b
}

// drop removes an entry, here and in the file. A new entry may follow: the entry in the file may be
// void and still have a later stamp.
func (b *batch) drop(k policy.EntryKey) {
	if b.entries[k] != nil {
		b.kinds[k.Kind]--
	}
	delete(b.entries, k)
	b.forget[k] = true
}

// put adds an entry, unless the batch has a later entry with its key.
func (b *batch) put(s *cluster.Sealed) {
	k := s.Entry.EntryKey()
	old, ok := b.entries[k]
	if !ok {
		b.kinds[k.Kind]++
	}
	if !ok || !old.Beats(s) {
		b.entries[k] = s
	}
}

// add adds the changes of a later batch.
func (b *batch) add(next *batch) {
	for k := range next.forget {
		b.drop(k)
	}
	for _, s := range next.entries {
		b.put(s)
	}
	maps.Copy(b.health, next.health)
	if !next.stamp.IsZero() {
		b.stamp = next.stamp
	}
	b.marks.update(next.marks)
}

// count returns the number of changes, without the stamp.
func (b *batch) count() int {
	n := len(b.entries) + len(b.forget) + len(b.health)
	if !b.marks.empty() {
		n++
	}
	return n
}

func dbKey(k policy.EntryKey) []byte { return []byte(string(k.Kind) + "\x00" + k.Key) }

// store is the open database. Only the goroutine of Disk.Run uses it.
type store struct {
	path    string
	db      *bolt.DB
	info    os.FileInfo // of the open file, to detect that it was replaced
	faulted bool        // a panic was caught in the database, which may never release its locks
}

// openMode is the purpose of opening a database.
type openMode uint8

const (
	openRead   openMode = iota
	openWrite           // an existing file
	openCreate          // a new file
)

// openStore opens a database and reads all of it. It returns every fault as an error, including
// those of the memory map.
func openStore(path string, how openMode) (s *store, c contents, err error) {
	defer catchFault(&err, nil)()
	db, err := bolt.Open(path, 0o640, boltOptions(how))
	if err != nil {
		return nil, c, classify("open", path, err)
	}
	s = &store{path: path, db: db}
	if c, err = s.read(); err == nil {
		s.info, err = os.Stat(path)
	}
	if err == nil && how != openRead {
		err = s.write(&batch{})
	}
	if err != nil {
		s.close()
		return nil, c, err
	}
	return s, c, nil
}

func boltOptions(how openMode) *bolt.Options {
	return &bolt.Options{
		// The folder's lock excludes other nodes; this timeout is for other tools.
		Timeout:      time.Second,
		ReadOnly:     how == openRead,
		FreelistType: bolt.FreelistMapType,
		OpenFile: func(path string, flag int, mode os.FileMode) (*os.File, error) {
			return openFile(path, flag, mode, how)
		},
	}
}

// openFile prevents bbolt from blocking on a FIFO and from treating an empty file as a new
// database, which would hide the loss of its contents.
func openFile(path string, flag int, mode os.FileMode, how openMode) (*os.File, error) {
	flag &^= os.O_CREATE
	if how == openCreate {
		flag |= os.O_CREATE | os.O_EXCL
	}
	f, err := bounded.Open(path, flag, mode)
	if err != nil || how == openCreate {
		return f, err
	}
	info, err := f.Stat()
	if err == nil && info.Size() == 0 {
		err = errors.New("it is empty")
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// classify adds errCorrupt to errors that mean damage, not a failing disk.
func classify(op, path string, err error) error {
	_, system := errors.AsType[syscall.Errno](err)
	if system || errors.Is(err, bolterrors.ErrTimeout) || errors.Is(err, bounded.ErrIrregular) {
		return fmt.Errorf("%s %s: %w", op, path, err)
	}
	return fmt.Errorf("%s %s: %w: %w", op, path, errCorrupt, err)
}

// catchFault converts a panic of the calling goroutine to an error, including the SIGBUS of a file
// that was truncated under its memory map. It then sets faulted, unless that is nil. Use it as
// defer catchFault(&err, &faulted)().
func catchFault(err *error, faulted *bool) func() {
	old := debug.SetPanicOnFault(true)
	return func() {
		debug.SetPanicOnFault(old)
		if p := recover(); p != nil {
			*err = fmt.Errorf("%w: %s", errCorrupt, faultText(p))
			if faulted != nil {
				*faulted = true
			}
		}
	}
}

// faultText describes a panic, because the runtime calls every memory fault a nil pointer
// dereference.
func faultText(p any) string {
	if f, ok := p.(interface{ Addr() uintptr }); ok {
		return fmt.Sprintf("reading it failed at address %#x: was it truncated, or can its disk not be read?", f.Addr())
	}
	return fmt.Sprint(p)
}

func (s *store) read() (contents, error) {
	c := contents{batch: newBatch()}
	err := s.db.View(func(tx *bolt.Tx) error {
		meta := tx.Bucket(bucketMeta)
		if meta == nil {
			return nil // a new file
		}
		if f := meta.Get(keyFormat); len(f) != 1 || f[0] > storeFormat {
			return fmt.Errorf("open %s: format %x: %w", s.path, f, errNewer)
		}
		if err := c.stamp.UnmarshalText(meta.Get(keyStamp)); err != nil {
			c.stamp = time.Time{} // never stamped
		}
		c.marks.read(meta)
		c.readBucket(tx.Bucket(bucketSealed), c.readEntry)
		c.readBucket(tx.Bucket(bucketHealth), c.readHealth)
		return nil
	})
	return c, err
}

// readBucket passes each key and value to read, which reports whether they are valid. b may be nil.
func (c *contents) readBucket(b *bolt.Bucket, read func(key, value []byte) bool) {
	if b == nil {
		return
	}
	cursor := b.Cursor()
	for key, summed := cursor.First(); key != nil; key, summed = cursor.Next() {
		if value, ok := trimChecksum(summed); !ok || !read(key, value) {
			c.invalid++
		}
	}
}

func (c *contents) readEntry(key, value []byte) bool {
	s, err := cluster.DecodeSealed(value)
	if err != nil || !bytes.Equal(dbKey(s.Entry.EntryKey()), key) {
		return false
	}
	c.put(s)
	return true
}

func (c *contents) readHealth(key, value []byte) bool {
	var h policy.HealthEntry
	if json.Unmarshal(value, &h) != nil || string(h.Target) != string(key) {
		return false
	}
	c.health[h.Target] = h
	return true
}

// write runs a transaction. It returns nil once that is on disk.
func (s *store) write(b *batch) (err error) {
	defer catchFault(&err, &s.faulted)()
	err = s.db.Update(func(tx *bolt.Tx) error {
		meta, err := tx.CreateBucketIfNotExists(bucketMeta)
		if err != nil {
			return err
		}
		if err := writeMeta(meta, b); err != nil {
			return err
		}
		if err := writeEntries(tx, b); err != nil {
			return err
		}
		return writeHealth(tx, b)
	})
	if err != nil {
		return fmt.Errorf("write %s: %w", s.path, err)
	}
	return nil
}

func writeMeta(meta *bolt.Bucket, b *batch) error {
	if meta.Get(keyFormat) == nil {
		if err := meta.Put(keyFormat, []byte{storeFormat}); err != nil {
			return err
		}
	}
	if !b.stamp.IsZero() {
		text, err := b.stamp.UTC().MarshalText()
		if err != nil {
			return err
		}
		if err := meta.Put(keyStamp, text); err != nil {
			return err
		}
	}
	return b.marks.write(meta)
}

func writeEntries(tx *bolt.Tx, b *batch) error {
	bucket, err := tx.CreateBucketIfNotExists(bucketSealed)
	if err != nil {
		return err
	}
	for k := range b.forget {
		if err := bucket.Delete(dbKey(k)); err != nil {
			return err
		}
	}
	for _, s := range b.entries {
		key := dbKey(s.Entry.EntryKey())
		if raw, ok := trimChecksum(bucket.Get(key)); ok {
			if old, err := cluster.DecodeSealed(raw); err == nil && old.Beats(s) {
				continue
			}
		}
		if err := bucket.Put(key, addChecksum(s.Bytes())); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
	}
	return nil
}

func writeHealth(tx *bolt.Tx, b *batch) error {
	bucket, err := tx.CreateBucketIfNotExists(bucketHealth)
	if err != nil {
		return err
	}
	for _, h := range b.health {
		text, err := json.Marshal(&h)
		if err == nil {
			err = bucket.Put([]byte(h.Target), addChecksum(text))
		}
		if err != nil {
			return fmt.Errorf("health of %s: %w", h.Target, err)
		}
	}
	return nil
}

// checkPath returns an error if the open file was deleted or replaced, because writes to it would
// be lost.
func (s *store) checkPath() error {
	info, err := os.Stat(s.path)
	switch {
	case err != nil:
		return fmt.Errorf("the database file is gone: %w", err)
	case !os.SameFile(info, s.info):
		return fmt.Errorf("the database file %s was replaced by another", s.path)
	}
	return nil
}

// close closes the database. After a panic it leaves it open, because closing could block forever.
func (s *store) close() {
	if s.faulted {
		return
	}
	var err error
	defer catchFault(&err, nil)()
	_ = s.db.Close() // every write was synced before
}

// rebuildStore writes a new database with the contents c and renames it to path. After a crash there
// is the old file or the new file.
func rebuildStore(path string, c *batch) (*store, error) {
	temp := path + ".new"
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	s, _, err := openStore(temp, openCreate)
	if err != nil {
		return nil, err
	}
	if err = s.write(c); err == nil {
		err = os.Rename(temp, path)
	}
	if err == nil {
		s.path = path
		s.info, err = os.Stat(path)
	}
	if err == nil {
		err = SyncFolder(filepath.Dir(path))
	}
	if err != nil {
		s.close()
		_ = os.Remove(temp)
		return nil, err
	}
	return s, nil
}

// SyncFolder makes a rename in the folder durable.
func SyncFolder(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// addChecksum returns a value with its checksum before it.
func addChecksum(text []byte) []byte {
	summed := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(text)), crc32.Checksum(text, castagnoli))
	return append(summed, text...)
}

// trimChecksum returns a value without its checksum, or false if the checksum is wrong.
func trimChecksum(summed []byte) ([]byte, bool) {
	if len(summed) < 4 || binary.BigEndian.Uint32(summed) != crc32.Checksum(summed[4:], castagnoli) {
		return nil, false
	}
	return summed[4:], true
}

// WriteFile replaces a file atomically. The new text is on disk when it returns.
func WriteFile(path string, text []byte) error {
	temp := path + ".new"
	f, err := bounded.Open(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err == nil {
		err = SyncFolder(filepath.Dir(path))
	}
	if err != nil {
		os.Remove(temp)
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
