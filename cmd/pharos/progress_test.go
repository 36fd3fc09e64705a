package main

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/replication/meter"
)

func TestProgressBar(t *testing.T) {
	a := meter.Amount{Objects: 1000, Bytes: 3e9, DoneObjects: 1000, DoneBytes: 3e9, Rate: 45e6, Left: 67 * time.Second}
	const text = "50%  1,000 of 2,000 objects, 3 GB of 6 GB, 45 MB/s, 1m7s left"
	for terminal, want := range map[bool]string{
		true:  "\r\x1b[K[" + strings.Repeat("#", 12) + strings.Repeat(".", 12) + "] " + text,
		false: text + "\n",
	} {
		var out strings.Builder
		b := progressBar{w: &out, terminal: terminal, last: noon}
		b.draw(a, noon.Add(linesEvery))
		if out.String() != want {
			t.Errorf("terminal %v: got %q, want %q", terminal, out.String(), want)
		}
	}
	var out strings.Builder
	b := progressBar{w: &out, last: noon}
	b.draw(a, noon.Add(time.Second))
	b.end()
	if out.Len() > 0 {
		t.Errorf("a short run printed %q", out.String())
	}
}

// TestDatabaseProgress restores a base backup of 6 GB and then its log.
func TestDatabaseProgress(t *testing.T) {
	var out strings.Builder
	b := &restoreBar{progressBar: &progressBar{w: &out, terminal: true}, progress: &meter.Progress{}}
	first, second := &meter.Phase{Time: noon}, &meter.Phase{Log: true, Time: noon.Add(time.Hour)}
	first.Started, second.Started = noon, noon.Add(2*time.Minute)
	first.Bytes.Store(6e9)
	expect := func(want string) {
		t.Helper()
		if got := out.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		out.Reset()
	}
	const erase = "\r\x1b[K"
	base := "base backup " + noon.UTC().Format(time.DateTime)
	b.draw(noon)
	expect("")
	b.progress.Next.Store(first)
	first.DoneBytes.Add(3e9)
	b.draw(first.Started.Add(time.Minute))
	expect(erase + "[" + strings.Repeat("#", 12) + strings.Repeat(".", 12) + "] " + base + "  3 GB of 6 GB, 50 MB/s, 1m left")
	first.DoneBytes.Add(3e9)
	first.Next.Store(second)
	second.DoneBytes.Add(1e9)
	b.draw(second.Started.Add(10 * time.Second))
	log := "log to " + noon.Add(time.Hour).UTC().Format(time.DateTime) + "  1 GB, 100 MB/s, 10s"
	expect(erase + base + "  6 GB, 50 MB/s, 2m\n" + erase + "[" + strings.Repeat("#", 24) + "] " + log)
	b.finish(second.Started.Add(10 * time.Second))
	expect(erase + log + "\n")
}
