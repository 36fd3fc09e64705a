package disk

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open returns a disk without its goroutine: the test calls commit.
func open(t *testing.T, dir string) (*Disk, Stored) {
	t.Helper()
	d, stored, err := Open(dir, time.Now, slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(d.Close)
	return d, stored
}

// usedDatabase returns the path and the bytes of a database with every kind of value, and with replaced and deleted entries.
func usedDatabase(t *testing.T) (string, []byte) {
	t.Helper()
	d, _ := open(t, t.TempDir())
	d.Keep(sealed(t, entry(policy.KindOverride, "replaced", 1, "old"), entry(policy.KindOverride, "deleted", 1, "old")), nil, nil)
	d.commit(false)
	d.Keep(sealed(t, entry(policy.KindOverride, "replaced", 2, "new")), []policy.EntryKey{{Kind: policy.KindOverride, Key: "deleted"}},
		[]policy.HealthEntry{{Target: "t1", State: policy.Down}})
	d.Mark(Marks{Incarnation: 7, Chain: "a/1", Keys: []byte("keys"), Refill: RefillBegun, Events: []byte("events"), Charts: []byte("charts"), Hours: []byte("hours")})
	d.Serving(true)
	d.commit(true)
	d.Close()
	text, err := os.ReadFile(d.path)
	must(t, err)
	return d.path, text
}

// Damage to any byte is reported or has no effect. It never yields a wrong or an earlier value.
func TestDamageToEveryByte(t *testing.T) {
	path, text := usedDatabase(t)
	j, want, err := openJournal(path, os.O_RDWR)
	must(t, err)
	defer j.close()
	check := func(damage string, at int) {
		damaged, got, err := openJournal(path, os.O_RDONLY)
		if errors.Is(err, errCorrupt) {
			return
		}
		must(t, err)
		damaged.close()
		for key, value := range got {
			if value == nil { // reported as lost
				got[key] = want[key]
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("%s at byte %d (-want +got):\n%s", damage, at, diff)
		}
	}
	for at, b := range text {
		for _, value := range []byte{b ^ 1, ^b, b} {
			_, err := j.file.WriteAt([]byte{value}, int64(at))
			must(t, err)
			if value != b {
				check("change", at)
			}
		}
	}
	for at := range slices.Backward(text) {
		must(t, j.file.Truncate(int64(at)))
		check("truncation", at)
	}
}

// After each kind of damage the node starts, reports it, writes again, and has a sound file at its next start.
func TestStartAfterDamage(t *testing.T) {
	_, text := usedDatabase(t)
	for name, at := range map[string]int{
		"format": len(journalMagic), "length": headerSize - 5, "length of a key": headerSize, "key": headerSize + recordHead,
		"entry": bytes.LastIndex(text, []byte("new")), "mark": bytes.LastIndex(text, []byte("a/1")),
	} {
		dir, damaged := t.TempDir(), bytes.Clone(text)
		damaged[at] ^= 0x40
		must(t, os.WriteFile(filepath.Join(dir, DatabaseFile), damaged, 0o600))
		d, stored := open(t, dir)
		if s := d.State(); !s.Lossy || s.Failing != nil || reasons(stored)["override replaced"] == "old" {
			t.Errorf("%s: found %+v with %v", name, s, reasons(stored))
		}
		d.Mark(Marks{Incarnation: 8})
		d.commit(false)
		d.Close()
		if d, stored = open(t, dir); d.State().Damaged != nil || stored.Marks.Incarnation != 8 {
			t.Errorf("%s: the next start found %+v with %+v", name, d.State(), stored.Marks)
		}
	}
}

// The records of a write that a crash interrupted are no damage, and are overwritten.
func TestInterruptedWrite(t *testing.T) {
	path, text := usedDatabase(t)
	var r records
	r.put(keyChain, []byte("never acknowledged"))
	must(t, os.WriteFile(path, append(text, r...), 0o600))
	for _, events := range []string{"events", "e"} {
		d, stored := open(t, filepath.Dir(path))
		want := Marks{Incarnation: 7, Chain: "a/1", Keys: []byte("keys"), Refill: RefillBegun, Events: []byte(events), Charts: []byte("charts"), Hours: []byte("hours")}
		if diff := cmp.Diff(want, stored.Marks); diff != "" || d.State().Damaged != nil {
			t.Errorf("damage %v, marks: %s", d.State().Damaged, diff)
		}
		d.Mark(Marks{Events: []byte("e")})
		d.commit(false)
		d.Close()
	}
}

func TestDatabaseIsCompacted(t *testing.T) {
	path, _ := usedDatabase(t)
	d, _ := open(t, filepath.Dir(path))
	for i := range 20 {
		d.Mark(Marks{Charts: bytes.Repeat([]byte{byte(i)}, mostGarbage/4)})
		d.commit(false)
		if d.State().Size > 2*mostGarbage {
			t.Fatalf("the file has %d bytes after %d writes", d.State().Size, i+1)
		}
	}
	d.Close()
	_, stored := open(t, filepath.Dir(path))
	if diff := cmp.Diff(map[string]string{"override replaced": "new"}, reasons(stored)); diff != "" || stored.Marks.Charts[0] != 19 {
		t.Errorf("found the charts %d, entries: %s", stored.Marks.Charts[0], diff)
	}
}

func TestLaterFormatIsNotReplaced(t *testing.T) {
	dir, head := t.TempDir(), header(headerSize)
	head[len(journalMagic)]++
	must(t, os.WriteFile(filepath.Join(dir, DatabaseFile), withChecksum(head[:headerSize-4]), 0o600))
	if _, _, err := Open(dir, time.Now, slog.New(slog.DiscardHandler)); !errors.Is(err, errNewer) {
		t.Errorf("found %v, want %v", err, errNewer)
	}
}

// Without a stamp, a node waits for its peers. A restart during that wait must not bring the stamp back.
func TestLostEntryVoidsTheStamp(t *testing.T) {
	_, text := usedDatabase(t)
	for value, key := range map[string]string{"new": "entry override replaced", "a/1": keyChain} {
		dir, damaged := t.TempDir(), bytes.Clone(text)
		damaged[bytes.LastIndex(text, []byte(value))] ^= 0x40
		must(t, os.WriteFile(filepath.Join(dir, DatabaseFile), damaged, 0o600))
		d, first := open(t, dir)
		d.Mark(Marks{Incarnation: 8})
		d.commit(true)
		d.Close()
		_, second := open(t, dir)
		if void := key != keyChain; first.Stamped.IsZero() != void || second.Stamped.IsZero() != void {
			t.Errorf("%s: found the stamps %v and %v", key, first.Stamped, second.Stamped)
		}
		fault := d.State().Damaged
		kept, err := os.ReadFile(strings.TrimPrefix(fault.Detail, "it was copied to "))
		if !bytes.Equal(kept, damaged) || fault.Reason != key {
			t.Errorf("%s: found %q and a copy of %d bytes (%v)", key, fault, len(kept), err)
		}
	}
}
