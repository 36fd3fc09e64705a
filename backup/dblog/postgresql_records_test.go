package dblog

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// walPage returns a page of WAL with a commit one second after the beginning of the year 2000.
func walPage() []byte {
	const header, length = 24, 34
	page := make([]byte, pageSize)
	binary.LittleEndian.PutUint16(page, 0xD110)
	record := page[header:]
	binary.LittleEndian.PutUint32(record, length)
	record[17], record[24], record[25] = 1, 255, 8 // resource manager, short data of 8 bytes
	binary.LittleEndian.PutUint64(record[26:], 1_000_000)
	return page
}

// TestScannerOfDamagedPages is no fuzzer, because those are built with all dependencies of the package, which takes minutes.
func TestScannerOfDamagedPages(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		page := walPage()
		for range 1 + random.IntN(20) {
			page[random.IntN(100)] = byte(random.Uint32())
		}
		s := scanner{next: Segment}
		last := s.next
		found := func(end uint64, _ time.Time) {
			if end <= last {
				t.Errorf("found a commit at %d after one at %d", end, last)
			}
			last = end
		}
		s.scan(append(page, page...), found)
		s.finish(found)
	}
}

func TestScanner(t *testing.T) {
	s := scanner{next: Segment}
	var ends []uint64
	for _, b := range walPage() {
		s.scan([]byte{b}, func(end uint64, at time.Time) {
			if ends = append(ends, end); at.Unix() != time.Date(2000, 1, 1, 0, 0, 1, 0, time.UTC).Unix() {
				t.Errorf("found a commit at %v", at)
			}
		})
	}
	if diff := cmp.Diff([]uint64{Segment + 64}, ends); diff != "" {
		t.Error(diff)
	}
}

func TestParseHistory(t *testing.T) {
	line, err := parseHistory([]byte("1\t0/4023FA0\tno recovery target specified\n\n2\t1/5000000\tbefore 2026-12-17\n"), 3)
	if err != nil {
		t.Fatal(err)
	}
	want := []branch{{1, 0x4023FA0}, {2, 0x105000000}, {3, math.MaxUint64}}
	if diff := cmp.Diff(want, line, cmp.AllowUnexported(branch{})); diff != "" {
		t.Error(diff)
	}
	for _, text := range []string{"x 0/0", "1", "1 zero"} {
		if _, err := parseHistory([]byte(text), 2); err == nil {
			t.Errorf("accepted %q", text)
		}
	}
}
