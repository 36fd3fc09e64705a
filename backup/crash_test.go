package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kopia/kopia/repo/maintenance"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
)

// ownerFolder is the variable with the folder of a process that makes recovery points until it is killed.
const ownerFolder = "PHAROS_TEST_OWNER"

// TestOwnerKilled kills the owner of a repository at random moments of backups, expiries and maintenance. All recovery
// points must be complete, and the space of expired ones must become free.
func TestOwnerKilled(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	if folder := os.Getenv(ownerFolder); folder != "" {
		(&bench{t: t}).at(folder).own()
		return
	}
	kills := tier.Size(3, 20)
	folder := t.TempDir()
	first := newBench(t)
	if err := errors.Join(os.Mkdir(filepath.Join(folder, "target"), 0o700), os.Mkdir(filepath.Join(folder, "source"), 0o700),
		os.WriteFile(filepath.Join(folder, "key"), []byte(first.options.Key.password()), 0o600)); err != nil {
		t.Fatal(err)
	}
	b := (&bench{t: t}).at(folder)
	const mostLeft = 4 // kopia leaves some that are partly used
	restored, packs := 0, map[string]bool{}
	for range kills {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestOwnerKilled$")
		cmd.Env = append(os.Environ(), ownerFolder+"="+folder)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		before := b.generation()
		testkit.Until(t, "the owner makes recovery points", func() bool { return b.generation() >= before+2 })
		time.Sleep(rand.N(2 * time.Second))
		_ = cmd.Process.Kill()
		if err := cmd.Wait(); cmd.ProcessState.Exited() {
			t.Fatalf("the owner ended: %v", err)
		}
		restored += b.checkPoints()
		for _, name := range b.packs() {
			packs[name] = true
		}
	}
	r := b.open()
	left := b.packs()
	for runs := 0; runs < 4 || len(left) > mostLeft && runs < 20; runs++ { // each moves the remaining data out of some packs with expired data
		b.expire(r)
		left = b.packs()
	}
	for _, name := range left {
		delete(packs, name)
	}
	t.Logf("restored %d recovery points after %d kills; %d packs were deleted, %d are left", restored, kills, len(packs), len(left))
	if b.checkPoints() != 1 || restored == 0 || len(packs) == 0 || len(left) > mostLeft {
		t.Errorf("expected one recovery point in at most %d packs", mostLeft)
	}
}

// checkPoints restores all recovery points and returns their number.
func (b *bench) checkPoints() int {
	b.t.Helper()
	points, err := b.open().Points(b.t.Context())
	if err != nil {
		b.t.Fatal(err)
	}
	for _, p := range points {
		b.checkGeneration(b.restore(p))
	}
	return len(points)
}

// packs returns the names of the objects with data.
func (b *bench) packs() []string {
	b.t.Helper()
	all, err := filepath.Glob(filepath.Join(b.target, b.options.Prefix, "p*"))
	if err != nil {
		b.t.Fatal(err)
	}
	return all
}

// at sets the folders of the process with this folder.
func (b *bench) at(folder string) *bench {
	b.t.Helper()
	b.target = filepath.Join(folder, "target")
	target, err := store.OpenDir(b.target)
	if err != nil {
		b.t.Fatal(err)
	}
	key, err := ReadKey(filepath.Join(folder, "key"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.source, b.options = filepath.Join(folder, "source"), Options{Store: target, Prefix: "vms/", Key: key, Folder: filepath.Join(folder, "cache")}
	return b
}

// generation returns the generation of the source, 0 before the first one.
func (b *bench) generation() int {
	text, _ := os.ReadFile(filepath.Join(b.source, "generation"))
	generation, _ := strconv.Atoi(string(text))
	return generation
}

// own changes the source, makes recovery points and deletes old ones, again and again.
func (b *bench) own() {
	r := b.open()
	for i := 1; ; i++ {
		generation := b.generation() + 1
		for n := range files {
			b.put(fmt.Sprint("file", n), fileContent(n, generation))
		}
		b.put("generation", []byte(strconv.Itoa(generation)))
		b.backup(r, false)
		if i%2 == 0 {
			b.expire(r)
		}
	}
}

// expire keeps one recovery point. There is only one writer, so all other data can be deleted at once.
func (b *bench) expire(r *Repository) {
	b.t.Helper()
	if err := r.Expire(b.t.Context(), Retention{Hourly: 1}); err != nil {
		b.t.Fatal(err)
	}
	if err := maintain(r, maintenance.SafetyNone); err != nil {
		b.t.Fatal(err)
	}
}

const files = 5

// fileContent returns the content of a file in a generation of the source. The later files change less often.
func fileContent(file, generation int) []byte {
	return random(uint64(generation/(file+1)*files+file), 1<<20)
}

// checkGeneration compares a restored folder with the source at that time.
func (b *bench) checkGeneration(folder string) {
	b.t.Helper()
	text, err := os.ReadFile(filepath.Join(folder, "generation"))
	if err != nil {
		b.t.Fatal(err)
	}
	generation, err := strconv.Atoi(string(text))
	if err != nil {
		b.t.Fatal(err)
	}
	for n := range files {
		if data, err := os.ReadFile(filepath.Join(folder, fmt.Sprint("file", n))); err != nil || !bytes.Equal(data, fileContent(n, generation)) {
			b.t.Errorf("file %d of generation %d differs: %v", n, generation, err)
		}
	}
}

// slowReading lets a minute pass for each part of the source, and ends the backup after some of them.
type slowReading struct {
	counts
	part, last int64 // bytes
	end        func()
}

func (s *slowReading) Done(_, bytes int64) {
	time.Sleep(time.Duration(bytes) * time.Minute / time.Duration(s.part))
	if s.bytes.Add(bytes) >= s.last {
		s.end()
	}
}

// TestInterruptedFirstBackupContinues ends a first backup after 29 of 30 minutes, without a last write. Another node continues.
func TestInterruptedFirstBackupContinues(t *testing.T) {
	const perMinute = 1 << 20
	b := newBench(t)
	b.put("image", random(1, 30*perMinute))
	from, err := OpenSource(b.source)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		b.t = t
		ctx, end := context.WithCancel(t.Context())
		if _, err := b.open().Backup(ctx, from, false, &slowReading{part: perMinute, last: 29 * perMinute, end: end}); !errors.Is(err, context.Canceled) {
			t.Fatalf("found %v, expected an interruption", err)
		}
		b.options.Folder = t.TempDir()
		p := b.backup(b.open(), false)
		if most := int64((10 + 1) * perMinute); p.Sent > most {
			t.Errorf("sent %d bytes, expected at most %d: the last 10 minutes, and the rest", p.Sent, most)
		}
	})
}
