package objects

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
	"github.com/scloudstack/pharos/store/storetest"
)

// mirror is a folder with its copy, and the findings of its runs.
type mirror struct {
	t        *testing.T
	from, to string
	options  Options
	findings Findings
	sent     int64 // bytes in the last run
}

// newMirror returns empty folders. Another node serves the copy.
func newMirror(t *testing.T, patterns ...string) *mirror {
	t.Helper()
	m := &mirror{t: t, from: testkit.ShortDir(t), to: t.TempDir()}
	t.Cleanup(func() { m.shell("chmod -R u+rwx . " + m.to) })
	var tree store.Tree
	for _, line := range patterns {
		p, err := exclude.Parse(line)
		if err != nil {
			t.Fatal(err)
		}
		tree.Exclude = append(tree.Exclude, p)
	}
	m.shell("chmod 755 . " + m.to)
	m.options = Options{
		Dataset: "files", Target: "there", Features: store.Features{PlainETags: true}, Exclude: tree.Exclude,
		From: Place{Store: store.AsTree(storetest.OpenDir(t, m.from), tree)}, To: Place{Store: storetest.ServeTree(t, m.to, tree)},
		Deletes: true, MaxChange: 1, Trash: time.Hour, Confirm: func(context.Context) error { return nil },
		SpoolDir: t.TempDir(), Limiter: meter.NewLimiter(0),
	}
	return m
}

// shell runs a script in the source.
func (m *mirror) shell(script string) { m.t.Helper(); mustRun(m.t, m.from, script) }

func (m *mirror) run(ctx context.Context) (Result, error) {
	o := m.options
	o.Progress = &meter.Progress{Started: time.Now()}
	p := NewPass(o)
	p.Begin(&m.findings, false, false)
	result, err := p.Run(ctx)
	p.Finish(&m.findings, err)
	m.sent = o.Progress.DoneBytes.Load()
	return result, err
}

func (m *mirror) mustRun() Result {
	m.t.Helper()
	result, err := m.run(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	return result
}

// expectEqual makes a run, and compares both folders.
func (m *mirror) expectEqual(step string) {
	m.t.Helper()
	if result := m.mustRun(); result.Warning != "" {
		m.t.Errorf("%s: found the warning %q", step, result.Warning)
	}
	if diff := cmp.Diff(describeTree(m.t, m.from), describeTree(m.t, m.to)); diff != "" {
		m.t.Errorf("%s (-source +copy):\n%s", step, diff)
	}
}

// describeTree returns the mode, the time and the content of each entry.
func describeTree(t *testing.T, root string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		if info.Name() == ".pharos" {
			return fs.SkipDir
		}
		content, _ := os.Readlink(path)
		if info.Mode().IsRegular() {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			content = fmt.Sprintf("%.20s", text)
		}
		all[strings.TrimPrefix(path, root)] = fmt.Sprint(info.Mode(), " ", info.ModTime().UnixNano(), " ", content)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// namesIn returns the sorted paths below a folder. Those of folders end with "/", and those of links with "@".
func namesIn(t *testing.T, root string) (names []string) {
	t.Helper()
	for path, text := range describeTree(t, root) {
		if path != "" {
			names = append(names, path[1:]+map[byte]string{'d': "/", 'L': "@"}[text[0]])
		}
	}
	slices.Sort(names)
	return names
}

func TestCopyEqualsItsSource(t *testing.T) {
	m := newMirror(t)
	for _, step := range []string{
		"mkdir -p repo/refs/heads repo/objects; echo one >repo/HEAD; ln -s repo/HEAD link; ln -s /etc/passwd out; ln -s nowhere repo/dangling",
		"touch -d 2001-02-03 repo/HEAD repo/refs; touch -h -d 1999-01-01 link; chmod 750 repo/objects",
		"echo ref >repo/refs/heads/main; head -c 5000000 /dev/zero >large",
		"rm repo/refs/heads/main; echo more >>large", // the folder stays
		"rmdir repo/refs/heads; ln -sfn repo/refs link",
		"rm link; printf repo/refs >link",   // a file with the content of the link
		"rm link; ln -s repo/refs link",     // and back
		"rm link; mkdir -p link/empty",      // a link becomes a folder
		"rm -r link; echo file >link",       // a folder a file
		"rm link; mkdir link; touch link/x", // and a file a folder
		"rm -r link; ln -s / link",
		"mkdir closed; echo 1 >closed/a; chmod 555 closed; chmod 400 closed/a",
		"chmod 755 closed; echo 2 >closed/b; rm -f closed/a; chmod 555 closed",
		"chmod 700 repo; echo new >repo/new",
		"mkdir x y; echo x >x/same; echo y >y/same; touch -d 2002-02-02 y/same",
		"mv x z; mv y x; mv z y", // their files keep their ctime
		"rm -r repo",
	} {
		m.shell(step)
		m.expectEqual(step)
	}
}

func TestOtherTypesReplaceCopiesThatAreKept(t *testing.T) {
	m := newMirror(t)
	m.options.Deletes = false
	for _, step := range []string{"touch a a.txt a-b", "rm a; mkdir a a.d", "rmdir a; ln -s a.d a", "rm a; mkdir a; touch a/file"} {
		m.shell(step)
		m.expectEqual(step)
	}
}

// TestAttributesOfLinks changes the attributes of copies that can't be updated in place.
func TestAttributesOfLinks(t *testing.T) {
	m := newMirror(t)
	storetest.Put(t, m.options.From.Store, "file", "written by a copy")
	m.mustRun()
	outside := filepath.Join(m.to, store.Folder, "other name")
	mustRun(t, m.to, fmt.Sprintf("ln file %q", outside))
	m.shell("chmod 644 file")
	m.expectEqual("a hard link")
	if info, err := os.Stat(outside); err != nil || info.Mode() != 0o600 {
		t.Errorf("found %v, %v, expected that the other name keeps its mode", info.Mode(), err)
	}
}

func TestTrashKeepsLinksAndEmptyFolders(t *testing.T) {
	m := newMirror(t)
	m.shell("mkdir -p repo/refs/heads; echo one >repo/HEAD; ln -s HEAD repo/link; touch other")
	m.mustRun()
	m.shell("rm -r repo")
	m.expectEqual("deleted")
	runs, _ := filepath.Glob(filepath.Join(m.to, trashPrefix("files"), "*"))
	if want := []string{"repo/", "repo/HEAD", "repo/link@", "repo/refs/", "repo/refs/heads/"}; len(runs) != 1 || !slices.Equal(namesIn(t, runs[0]), want) {
		t.Fatalf("found %q in the trash, expected %q", namesIn(t, filepath.Join(m.to, trashPrefix("files"))), want)
	}
	m.options.Trash = 0
	m.mustRun()
	if _, err := os.Stat(runs[0]); err == nil {
		t.Errorf("found %q in the expired trash", namesIn(t, runs[0]))
	}
}

// rested is a tree whose files seem to have rested for an hour.
type rested struct{ store.Store }

func (s rested) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range s.Store.List(ctx, prefix, after) {
			o.Modified, o.Entry.Recent = o.Modified.Add(-time.Hour), false
			if !yield(o, err) {
				return
			}
		}
	}
}

// TestFormerCopyIsCompleted begins with a copy that has only regular files, and the times of their writes.
func TestFormerCopyIsCompleted(t *testing.T) {
	m := newMirror(t)
	m.shell("mkdir -p a/empty; echo one >a/file; echo two >a/fixed; chmod 444 a/fixed; head -c 5000000 /dev/zero >large; touch -d 2001-02-03 a/f* large")
	trees := m.options
	m.options.From, m.options.To = Place{Store: storetest.OpenDir(t, m.from)}, Place{Store: storetest.OpenDir(t, m.to)}
	m.mustRun()
	if found := namesIn(t, m.to); slices.Contains(found, "a/empty/") {
		t.Fatalf("found %q, expected a copy without empty folders", found)
	}
	m.options = trees
	m.options.From.Store = rested{trees.From.Store}
	for range 2 {
		m.expectEqual("after the upgrade")
		if m.sent != 0 {
			t.Errorf("found %d bytes sent, expected none", m.sent)
		}
	}
	m.shell("rm -r a")
	m.expectEqual("its copies still count as copies")
}

func TestExcludedEntriesStayWhereTheyAre(t *testing.T) {
	m := newMirror(t, "/cache/", "*.tmp", "!keep.tmp")
	m.shell("mkdir -p cache gone app/cache; touch cache/a a.tmp keep.tmp gone/file app/cache/b")
	m.mustRun()
	mustRun(t, m.to, "mkdir cache; touch cache/own gone/own.tmp")
	m.shell("rm -r gone")
	m.options.Discard = true
	if result := m.mustRun(); result.Warning != "" {
		t.Errorf("found the warning %q", result.Warning)
	}
	want := []string{"app/", "app/cache/", "app/cache/b", "cache/", "cache/own", "gone/", "gone/own.tmp", "keep.tmp"}
	if diff := cmp.Diff(want, namesIn(t, m.to)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestEntriesOfAnotherProgramStay(t *testing.T) {
	m := newMirror(t)
	m.shell("touch file")
	m.mustRun()
	mustRun(t, m.to, "mkdir own; ln -s file link")
	m.mustRun()
	if found := namesIn(t, m.to); len(found) != 3 || m.findings.Foreign == nil || m.findings.Foreign.First[0] != "- link" {
		t.Errorf("found %q and %+v, expected that both stay, and that the link is named", found, m.findings.Foreign)
	}
}

func TestSpecialFilesAreNamed(t *testing.T) {
	m := newMirror(t)
	socket, err := net.Listen("unix", filepath.Join(m.from, "socket"))
	if err := errors.Join(err, syscall.Mkfifo(filepath.Join(m.from, "pipe"), 0o600)); err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	m.shell("touch file")
	result := m.mustRun()
	if want := (&Kept{2, []string{"pipe", "socket"}}); result.Warning != "" || !cmp.Equal(want, m.findings.Special) || len(namesIn(t, m.to)) != 1 {
		t.Errorf("found %q, %+v and the warning %q", namesIn(t, m.to), m.findings.Special, result.Warning)
	}
}

func TestRestoreHasLinksAndEmptyFolders(t *testing.T) {
	m := newMirror(t)
	m.shell("mkdir -p repo/refs; echo one >repo/HEAD; ln -s HEAD repo/link; touch -d 2001-02-03 repo/HEAD repo")
	m.mustRun()
	restored, read := t.TempDir(), filepath.Join(t.TempDir(), "drill")
	if _, err := Restore(t.Context(), m.options.To, Place{Store: storetest.OpenTree(t, restored)}, "", false, &meter.Progress{}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(describeTree(t, m.from+"/repo"), describeTree(t, restored+"/repo")); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
	if result, err := Read(t.Context(), m.options.To, read, 1<<20, &meter.Progress{}); err != nil || result.Unverified+result.Unwritten > 0 {
		t.Fatalf("%+v, %v", result, err)
	}
	if diff := cmp.Diff(namesIn(t, m.from), namesIn(t, read)); diff != "" {
		t.Errorf("(-source +read):\n%s", diff)
	}
}

func TestBucketLacksLinksAndEmptyFolders(t *testing.T) {
	tier.System(t)
	m := newMirror(t, "*.tmp")
	m.options.To = Place{Store: storetest.StartServer(t).Bucket(t, "")}
	storetest.Put(t, m.options.To.Store, "own.tmp", "excluded")
	m.options.Discard = true
	m.shell("mkdir -p repo/refs; touch repo/HEAD a.tmp; ln -s HEAD repo/link")
	want := "a bucket can't hold 2 links and empty folders (repo/link and repo/refs/); recovery points keep them"
	if result := m.mustRun(); !strings.HasPrefix(result.Warning, want) {
		t.Errorf("found the warning %q, expected %q", result.Warning, want)
	}
	if diff := cmp.Diff(map[string]string{"own.tmp": "excluded", "repo/HEAD": ""}, contents(t, m.options.To)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestLongestKeyGoesToTheTrash(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	source, target := Place{Store: server.Bucket(t, "source")}, Place{Store: server.Bucket(t, "target")}
	key := strings.Repeat(strings.Repeat("ü", 101)+"/", 5) + "1.png"
	for _, text := range []string{"one", "another"} {
		storetest.Put(t, source.Store, key, text)
		if err := pass(t, source, target, nil); err != nil || len(key) != 1020 || storetest.Content(t, target.Store, key) != text {
			t.Fatalf("%s in a key of %d bytes: %v", text, len(key), err)
		}
	}
	trash := storetest.Keys(t, target.Store, trashPrefix("photos"))
	if len(trash) != 1 || !strings.HasSuffix(trash[0], "-1.png") || storetest.Content(t, target.Store, trash[0]) != "one" {
		t.Errorf("found %q in the trash, expected the former version", trash)
	}
}

// interrupted is a tree whose application acts when a listing reaches a key, once for each script.
type interrupted struct {
	store.Store
	m       *mirror
	key     string
	mu      sync.Mutex
	scripts []string
}

func (s *interrupted) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range s.Store.List(ctx, prefix, after) {
			s.mu.Lock()
			if o.Key == s.key && len(s.scripts) > 0 {
				s.m.shell(s.scripts[0])
				s.scripts = s.scripts[1:]
			}
			s.mu.Unlock()
			if !yield(o, err) {
				return
			}
		}
	}
}

func TestChangesDuringTheListing(t *testing.T) {
	for name, c := range map[string]struct {
		scripts []string // each runs when a listing has passed the folder data, and has not reached refs
		want    string
	}{
		"a changed file names a new one": {[]string{"touch data/2; echo 22 >refs/main"}, "data/1 data/2 middle refs/main"},
		"a new file names another":       {[]string{"touch data/2; echo 2 >refs/new"}, "data/1 data/2 middle refs/main refs/new"},
		"a file moves to the front":      {[]string{"mv refs/main data/main"}, "data/1 data/main middle"},
		"a file is packed":               {[]string{"touch data/2; echo 22 >refs/main", "touch data/pack; rm data/1 data/2"}, "data/pack middle refs/main"},
		"a reference is packed":          {[]string{"echo packed >>data/1; rm refs/main; touch refs/other"}, "data/1 middle refs/other"},
		"a temporary file":               {[]string{"touch refs/main.lock", "rm refs/main.lock"}, "data/1 middle refs/main"},
		"a deleted file returns":         {[]string{"mv refs/main refs/.main", "mv refs/.main refs/main"}, "data/1 middle refs/main"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMirror(t)
			m.shell("mkdir data refs; touch data/1 middle; echo 1 >refs/main")
			m.mustRun()
			m.options.From.Store = &interrupted{Store: m.options.From.Store, m: m, key: "middle", scripts: c.scripts}
			if result := m.mustRun(); result.Warning != "" {
				t.Errorf("found the warning %q", result.Warning)
			}
			files := slices.DeleteFunc(namesIn(t, m.to), func(name string) bool { return strings.HasSuffix(name, "/") })
			if found := strings.Join(files, " "); found != c.want {
				t.Errorf("found %q, expected %q", found, c.want)
			}
			if found, want := describeTree(t, m.to)["/data/1"], describeTree(t, m.from)["/data/1"]; found != want {
				t.Errorf("found data/1 as %q, expected %q", found, want)
			}
			if uploads, err := m.options.To.Store.Uploads(t.Context(), ""); len(uploads) > 0 || err != nil {
				t.Errorf("found the uploads %v, %v, expected none", uploads, err)
			}
		})
	}
}

func TestRestlessSourceIsPublishedWithAWarning(t *testing.T) {
	m := newMirror(t)
	m.shell("mkdir data; touch data/0 middle; echo 1 >ref")
	m.mustRun()
	m.shell("echo 22 >ref")
	restless := &interrupted{Store: m.options.From.Store, m: m, key: "middle"}
	for i := range mostListings + 1 {
		restless.scripts = append(restless.scripts, fmt.Sprintf("mv data/%d data/%d", i, i+1))
	}
	m.options.From.Store = restless
	result := m.mustRun()
	if found, _ := os.ReadFile(m.to + "/ref"); string(found) != "22\n" || !strings.HasPrefix(result.Warning, "the source kept changing") {
		t.Errorf("found %q and the warning %q", found, result.Warning)
	}
	if mark, err := ReadMark(t.Context(), m.options.To.Store, "files"); mark.Phase != Incomplete {
		t.Errorf("found the marker %+v, %v, expected %s", mark, err, Incomplete)
	}
}

func TestDamageThatBeginsDuringARunIsBlocked(t *testing.T) {
	m := newMirror(t)
	m.options.MaxChange = 0.2
	m.shell("mkdir data; for i in $(seq 60); do echo good >data/$i; done; touch middle")
	m.mustRun()
	m.options.From.Store = &interrupted{Store: m.options.From.Store, m: m, key: "middle", scripts: []string{"rm data/*"}}
	if _, err := m.run(t.Context()); !errors.As(err, new(*BlockedError)) || len(namesIn(t, m.to)) != 62 {
		t.Errorf("found %v and %d entries, expected a blocked run that keeps all 62", err, len(namesIn(t, m.to)))
	}
}

func TestMarkerHasThePatternsOfTheLastRun(t *testing.T) {
	m := newMirror(t, "/cache/")
	m.shell("echo x >a")
	for _, want := range []string{"/cache/", ""} {
		m.mustRun()
		mark, err := ReadMark(t.Context(), m.options.To.Store, "files")
		if got, known := mark.Excluded(); err != nil || !known || strings.Join(got, " ") != want {
			t.Errorf("found %q, %t, %v, expected %q", got, known, err, want)
		}
		m.options.Exclude = nil
	}
}
