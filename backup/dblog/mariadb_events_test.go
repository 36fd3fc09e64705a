package dblog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// binlogOf returns a file with one transaction that has these flags and this statement.
func binlogOf(flags byte, statement string) []byte {
	file := []byte(binlogMagic)
	add := func(kind byte, body []byte) {
		event := append(make([]byte, eventHeader), body...)
		event[4] = kind
		binary.LittleEndian.PutUint32(event[9:], uint32(len(event)+4))
		binary.LittleEndian.PutUint32(event[13:], uint32(len(file)+len(event)+4))
		file = binary.LittleEndian.AppendUint32(append(file, event...), crc32.ChecksumIEEE(event))
	}
	add(formatEvent, []byte{1})
	add(gtidEvent, append(make([]byte, 12), flags))
	add(queryEvent, append(make([]byte, 14), statement...))
	add(rotateEvent, make([]byte, 30))
	return file
}

func TestEventScanner(t *testing.T) {
	whole := binlogOf(0, "COMMIT")
	last := len(whole) - 53
	for name, c := range map[string]struct {
		file                        []byte
		closed, statements, damaged bool
	}{
		"rows":                        {file: whole, closed: true},
		"a definition":                {file: binlogOf(33, "DROP TABLE t"), closed: true},
		"a statement":                 {file: binlogOf(0, "DELETE FROM t"+strings.Repeat(" ", 1<<20)), closed: true, statements: true},
		"the end is missing":          {file: whole[:len(whole)-1]},
		"a part of an event is lost":  {file: slices.Concat(whole[:last-5], whole[last:last+10]), damaged: true},
		"a whole event has been lost": {file: slices.Concat(whole[:last-43], whole[last:]), damaged: true},
	} {
		path := filepath.Join(t.TempDir(), "bin.000001")
		if err := os.WriteFile(path, c.file, 0o600); err != nil {
			t.Fatal(err)
		}
		var s eventScanner
		statements, err := s.scan(path, 0)
		if s.closed != c.closed || statements != c.statements || (err != nil) != c.damaged || !c.closed && s.end > uint64(last) {
			t.Errorf("%s: found %+v, statements %v, %v", name, s, statements, err)
		}
	}
}

// All events of this log claim a time just after the end of the replay, so their order shows nothing.
func TestEndInALateLogIsUnproven(t *testing.T) {
	at, file := time.Unix(1e9, 0), binlogOf(0, "COMMIT")
	for offset := len(binlogMagic); offset < len(file); offset += int(binary.LittleEndian.Uint32(file[offset+9:])) {
		binary.LittleEndian.PutUint32(file[offset:], uint32(at.Unix()+1))
	}
	for late, warns := range map[time.Duration]bool{time.Second: false, 30 * time.Second: true, time.Hour: true} {
		var done Replayed
		bounds := span{To: uint64(len(file)), After: at.Add(-late).UnixMilli(), Before: at.Add(time.Minute).UnixMilli()}
		(&replayEnd{at: at, done: &done}).scan(content{data: file, spans: []span{bounds}})
		if !done.Reached || (done.Unproven != "") != warns {
			t.Errorf("stored %s late: found %+v, expected a warning: %t", late, done, warns)
		}
	}
}

func TestRulesOfMariaDB(t *testing.T) {
	now := time.Now()
	for want, got := range map[string]string{
		"10.6.4":           (&rules{}).describe("10.6.4", "ROW", now),
		"MIXED":            (&rules{}).describe("11.4.2", "MIXED", now),
		"logs statements":  (&rules{statement: now}).describe("10.11.1", "ROW", now),
		"binlog_ignore_db": (&rules{ignored: "a"}).describe("10.11.1", "ROW", now),
		"not be checked":   (&mariaDB{Options{DSN: "a@unix(" + t.TempDir() + "/none)/"}}).tablesAtRisk(t.Context(), nil),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("found %q, want %q", got, want)
		}
	}
	if got := (&rules{statement: now.Add(-statementMemory)}).describe("11.4.2", "ROW", now); got != "" {
		t.Errorf("found %q, want nothing", got)
	}
}

func TestStalledStoreBlocksNoCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, in := io.Pipe()
		messages := &backupMessages{}
		time.AfterFunc(time.Hour, func() { _, _ = io.WriteString(messages, "Starting BACKUP STAGE BLOCK_COMMIT\n") })
		started := time.Now()
		_, err := lockGuard{in, messages, func(err error) { out.CloseWithError(err) }}.Write([]byte{0})
		if late := time.Since(started) - time.Hour; !errors.Is(err, errStoreStalls) || late < 0 || late > storeStallTimeout {
			t.Errorf("found %v, %v after the lock", err, late)
		}
	})
}
