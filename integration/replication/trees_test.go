package replication

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// gardener makes random changes to trees.
type gardener struct{ *rand.Rand }

// entryNames are few, so that entries of all types replace each other. They sort differently with and without "/".
var entryNames = []string{"a", "a.txt", "a-b", "b", "refs", "with space", "ü", "\xff", "-", strings.Repeat("n", 255)}

// change makes one change to a tree. A change that does not fit its entry fails, and is none.
func (g gardener) change(tree string) {
	var entries, folders []string
	_ = filepath.WalkDir(tree, func(path string, e fs.DirEntry, _ error) error {
		entries = append(entries, path)
		if e.IsDir() {
			folders = append(folders, path)
		}
		return nil
	})
	existing := entries[g.IntN(len(entries))]
	path := filepath.Join(folders[g.IntN(len(folders))], entryNames[g.IntN(len(entryNames))])
	kind := g.IntN(20)
	if kind < 13 && g.IntN(2) == 0 { // the new entry replaces one of any type
		_ = os.RemoveAll(path)
	}
	info, _ := os.Lstat(existing)
	switch {
	case kind < 5:
		if now, err := os.Lstat(path); err != nil || now.Mode().IsRegular() {
			_ = os.WriteFile(path, fmt.Appendf(nil, "%*d", g.IntN(3)*100, g.IntN(10)), 0o644)
		}
	case kind < 9:
		_ = os.Mkdir(path, 0o755)
	case kind < 12:
		_ = os.Symlink([]string{"a", "..", "/etc", "missing/\xfe", existing}[g.IntN(5)], path)
	case kind < 13:
		_ = unix.Mkfifo(path, 0o600)
	case kind < 14 && existing != tree:
		_ = os.RemoveAll(existing)
	case kind < 15 && existing != tree:
		_ = unix.Renameat2(unix.AT_FDCWD, existing, unix.AT_FDCWD, path, uint(g.IntN(2)*unix.RENAME_EXCHANGE))
	case kind < 16 && info.Mode().IsRegular():
		_ = os.Link(existing, path)
	case kind < 18 && info.IsDir():
		_ = os.Chmod(existing, []fs.FileMode{0o700, 0o750, 0o755, 0o775, 0o555, 0o711}[g.IntN(6)])
	case kind < 18 && info.Mode().IsRegular():
		_ = os.Chmod(existing, []fs.FileMode{0o600, 0o640, 0o644, 0o755, 0o444, 0o666}[g.IntN(6)])
	default:
		at := unix.NsecToTimespec(g.Int64N(time.Now().AddDate(1, 0, 0).UnixNano()))
		_ = unix.UtimesNanoAt(unix.AT_FDCWD, existing, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
	}
}

// startMirror starts two nodes. On each order, the first copies its folder up to the second.
func startMirror(t *testing.T) (a, b folderNode) {
	mount, gossipKey := t.TempDir(), testkit.NewGossipKey()
	a, b = newFolderNode(t, "a", mount), newFolderNode(t, "b", mount)
	a.write("anchor", "an empty source would be blocked")
	for _, n := range []folderNode{a, b} {
		testkit.WriteFiles(t, filepath.Dir(n.Config), map[string]string{"gossip.keys": gossipKey, "pharos.yaml": fmt.Sprintf(`cluster: {keys_file: gossip.keys}
sites: {a: {metro: city}, b: {metro: city}}
stores: {files-a: {node: a, dir: %s}, files-b: {node: b, dir: %[1]s}}
datasets: {up: {from: files-a/up/, to: files-b, incremental: 1h, deletes: propagate, max_change: 100%%}}
nodes:
`, mount) + fmt.Sprintf(a.line+b.line, "probe, replicate", "probe, replicate")})
	}
	b.Start()
	a.Start()
	b.has("anchor", "an empty source would be blocked")
	return a, b
}

// TestCopiesEqualTheirSource changes random trees, and lets rsync compare them with their copies at another node.
func TestCopiesEqualTheirSource(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.Seeded)
	t.Parallel()
	a, b := startMirror(t)
	const together = 50 // trees that one run copies
	g := gardener{rand.New(rand.NewPCG(uint64(tier.Seed(t)), 0))}
	source, target := filepath.Join(a.files, "up"), filepath.Join(b.files, "up")
	for first := 0; first < tier.Size(together, 1000); first += together {
		for generation, changes := range []int{20, 10, 3} {
			for i := first; i < first+together; i++ {
				tree := filepath.Join(source, fmt.Sprint("tree-", i))
				if generation == 0 {
					_ = os.RemoveAll(filepath.Join(source, fmt.Sprint("tree-", i-together)))
					_ = os.Mkdir(tree, 0o755)
				}
				for range changes {
					g.change(tree)
				}
			}
			a.must("replication", "run", "up")
			if found := rsyncDifferences(t, source, target); found != "" {
				t.Fatalf("trees from %d, generation %d:\n%s", first, generation, found)
			}
		}
	}
}

// rsyncDifferences returns the changes that rsync would make to a copy, also for other contents and for nanoseconds.
func rsyncDifferences(t *testing.T, source, target string) string {
	t.Helper()
	out, err := exec.Command("rsync", "-rlptn", "--itemize-changes", "--delete", "--exclude=.pharos", "--checksum", "--modify-window=-1", source+"/", target).CombinedOutput()
	if err != nil {
		t.Fatalf("rsync: %v: %s", err, out)
	}
	return regexp.MustCompile(`(?m)^skipping non-regular file.*\n`).ReplaceAllString(string(out), "")
}
