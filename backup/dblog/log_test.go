package dblog

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
)

// newLog returns an empty log, its public key, and the file with its key.
func newLog(t *testing.T) (l Log, public age.Recipient, keyFile string) {
	t.Helper()
	identity := must(age.GenerateHybridIdentity())
	keyFile = filepath.Join(t.TempDir(), "recovery.key")
	if err := os.WriteFile(keyFile, []byte("# comment\n"+identity.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return Log{Store: must(store.OpenDir(t.TempDir())), Prefix: "log/", Key: must(backup.ReadKey(keyFile)), Dataset: "orders"}, identity.Recipient(), keyFile
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// serving is a store that answers each read with the same body.
type serving struct {
	store.Store
	body io.Reader
}

func (s serving) Open(context.Context, string, store.Range) (io.ReadCloser, store.Object, error) {
	return io.NopCloser(s.body), store.Object{}, nil
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func TestHostileStoreCannotForgeLog(t *testing.T) {
	l, public, _ := newLog(t)
	piece := Piece{"binlog.1", 0, 4}
	stored := func(l Log, p Piece) []byte {
		if err := l.Add(t.Context(), p, []byte("good")); err != nil {
			t.Fatal(err)
		}
		return must(os.ReadFile(filepath.Join(l.Store.String(), l.Prefix+p.key())))
	}
	var forged bytes.Buffer
	w := must(age.Encrypt(&forged, public))
	must(w.Write(must(zstd.NewWriter(nil)).EncodeAll([]byte("evil"), nil)))
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	otherDataset := l
	otherDataset.Dataset = "staging"
	otherKey, _, _ := newLog(t)
	genuine := stored(l, piece)
	for name, body := range map[string][]byte{
		"encrypted with the public key": forged.Bytes(),
		"with the tag of a genuine one": append(bytes.Clone(forged.Bytes()), genuine[len(genuine)-32:]...),
		"of another position":           stored(l, Piece{"binlog.1", 4, 8}),
		"of another stream":             stored(l, Piece{"binlog.2", 0, 4}),
		"of another dataset":            stored(otherDataset, piece),
		"of another key":                stored(otherKey, piece),
		"cut":                           genuine[:len(genuine)-1],
		"empty":                         nil,
	} {
		hostile := l
		hostile.Store = serving{body: bytes.NewReader(body)}
		if data, err := hostile.Read(t.Context(), piece); !errors.Is(err, backup.ErrDamaged) {
			t.Errorf("a piece %s: found %q, %v", name, data, err)
		}
	}
	l.Store, l.Prefix = serving{body: bytes.NewReader(genuine)}, "moved/"
	if data, err := l.Read(t.Context(), piece); err != nil || string(data) != "good" {
		t.Errorf("the genuine piece: found %q, %v", data, err)
	}
}

func TestPlantedNameIsNoLog(t *testing.T) {
	l, _, _ := newLog(t)
	planted := filepath.Join(l.Store.String(), l.Prefix+Piece{"s", 4, 99}.key())
	if err := errors.Join(l.Add(t.Context(), Piece{"s", 0, 4}, []byte("good")), os.WriteFile(planted, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if end, err := l.last(t.Context(), "s", 4); end != 4 || err != nil {
		t.Errorf("the stream resumes at %d, %v", end, err)
	}
	if covered, err := l.Covers(t.Context(), position("s", 0), 50); covered || !errors.Is(err, backup.ErrDamaged) {
		t.Errorf("with the planted piece: found %v, %v", covered, err)
	}
	if covered, err := l.Covers(t.Context(), position("s", 0), 4); !covered || err != nil {
		t.Errorf("before the planted piece: found %v, %v", covered, err)
	}
}

// TestReplayEndsAtCutBinlog deletes each object of a log with three files. The files have no events.
func TestReplayEndsAtCutBinlog(t *testing.T) {
	pieces := []Piece{{"a", 0, 2}, {"a", 2, 4}, {linkStream("a"), 4, 5}, {"b", 0, 4}, {linkStream("b"), 4, 5}, {"c", 0, 4}}
	data := []string{"..", "..", "b", "....", "c", "...."}
	for deleted, want := range map[int]string{-1: position("c", 4), 1: position("a", 2), 2: position("a", 4), 3: position("b", 0), 5: position("c", 0)} {
		l, _, _ := newLog(t)
		for i, p := range pieces {
			if i != deleted {
				must(0, l.Add(t.Context(), p, []byte(data[i])))
			}
		}
		t.Setenv("PATH", fakeBinlogProgram(t))
		done, err := (&mariaDB{Options{Log: l}}).replay(t.Context(), io.Discard, Restore{Position: position("a", 0), Progress: func(int) {}}, logPosition{offset: 4})
		if err != nil || done.End.Position != want {
			t.Errorf("without object %d: found %+v, %v, expected the end %s", deleted, done, err, want)
		}
	}
}

// fakeBinlogProgram returns a folder with a mariadb-binlog that does nothing.
func fakeBinlogProgram(t *testing.T) string {
	dir := t.TempDir()
	must(0, os.Symlink("/bin/true", filepath.Join(dir, "mariadb-binlog")))
	return dir
}

// TestPiecesHaveBoundedMemory also has pieces with a valid tag, as a stolen node can write them.
func TestPiecesHaveBoundedMemory(t *testing.T) {
	l, _, _ := newLog(t)
	const magic, block = "\x28\xb5\x2f\xfd\x00", "\x02\x00\x10\x00" // a block is 128 KiB of zeros
	bomb := []byte(magic + "\x38" + strings.Repeat(block, 8192))    // 1 GiB
	small, huge := Piece{"s", 0, 4}, Piece{"s", 0, 1 << 40}
	sealed := func(p Piece, frame []byte) io.Reader { return bytes.NewReader(must(l.Key.Seal(l.name(p), frame))) }
	for name, c := range map[string]struct {
		piece Piece
		body  io.Reader
		want  string
	}{
		"endless object":    {small, zeros{}, "was not stored as"},
		"bomb":              {small, sealed(small, bomb), "does not have the 4 bytes"},
		"announced bomb":    {huge, sealed(huge, bomb), "expected at most"},
		"window of 512 MiB": {small, sealed(small, []byte(magic+"\x98"+block)), "exceed"},
	} {
		l.Store = serving{body: c.body}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := l.Read(t.Context(), c.piece)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), c.want) || used > 200<<20 {
			t.Errorf("%s: found %v after %d bytes, expected %q", name, err, used, c.want)
		}
	}
}

// TestFingerprintIsNoKey runs the documented command.
func TestFingerprintIsNoKey(t *testing.T) {
	tier.System(t)
	l, _, keyFile := newLog(t)
	command := regexp.MustCompile("<!-- fingerprint -->\n```\n(.*)").FindSubmatch(must(os.ReadFile("../../docs/recovery.md")))[1]
	out := must(exec.Command("bash", "-ec", strings.ReplaceAll(string(command), "/etc/pharos/recovery.key", keyFile)).Output())
	if got := l.Key.Fingerprint(); got+"\n" != string(out) || len(got) != 16 {
		t.Errorf("found %q, expected %q", got, out)
	}
}
