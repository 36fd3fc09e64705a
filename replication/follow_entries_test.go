package replication

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/store"
)

// entriesOf returns the paths below the folder of a site. Folders end with "/", and links name their target.
func (w *town) entriesOf(site string) string {
	var all []string
	_ = fs.WalkDir(os.DirFS(w.folders[site]), ".", func(path string, e fs.DirEntry, _ error) error {
		target, err := os.Readlink(filepath.Join(w.folders[site], path))
		switch {
		case path+"/" == store.Folder:
			return fs.SkipDir
		case path == ".":
		case e.IsDir():
			all = append(all, path+"/")
		case err == nil:
			all = append(all, path+"->"+target)
		default:
			all = append(all, path)
		}
		return nil
	})
	return strings.Join(all, " ")
}

// create makes folders, given as "KEY/", and links, given as "KEY->TARGET".
func (w *town) create(site string, entries ...string) {
	w.t.Helper()
	for _, entry := range entries {
		key, target, isLink := strings.Cut(entry, "->")
		path := filepath.Join(w.folders[site], key)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if err == nil && isLink {
			err = os.Symlink(target, path)
		} else if err == nil {
			err = os.Mkdir(path, 0o755)
		}
		now := unix.NsecToTimespec(time.Now().UnixNano()) // of the virtual clock
		if err != nil || unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{now, now}, unix.AT_SYMLINK_NOFOLLOW) != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *town) removeAll(site string, keys ...string) {
	w.t.Helper()
	for _, key := range keys {
		if err := os.RemoveAll(filepath.Join(w.folders[site], key)); err != nil {
			w.t.Fatal(err)
		}
	}
}

func TestLinksAndEmptyFoldersFollowAFailover(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "becomes-folder=1", "same=1")
		w.create("a", "deleted-at-a/refs/", "deleted-at-a/link->x", "deleted-at-b/empty/", "deleted-at-b/other->x", "stays/", "becomes-link/refs/")
		time.Sleep(3 * twoTurns)
		w.removeAll("a", "deleted-at-a", "becomes-folder", "becomes-link")
		w.create("a", "late/tags/", "late-link->same", "becomes-link->same")
		w.put("a", "becomes-folder/file=2")
		returns := w.lose(t, "a")
		w.move("b")
		w.removeAll("b", "deleted-at-b")
		w.create("b", "new/refs/")
		time.Sleep(twoTurns)
		returns()
		time.Sleep(3 * twoTurns)
		const want = "becomes-folder/ becomes-folder/file becomes-link->same late/ late/tags/ late-link->same new/ new/refs/ same stays/"
		for site := range w.folders {
			if found := w.entriesOf(site); found != want {
				t.Errorf("found at %s: %s\nexpected: %s", site, found, want)
			}
		}
	})
}

func TestFilesThatAreStillMissingAreListed(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "same=1")
		time.Sleep(2 * twoTurns)
		w.put("a", "arrives=2", "blocked=2")
		returns := w.lose(t, "a")
		w.move("b")
		if err := unix.Mkfifo(filepath.Join(w.folders["b"], "blocked"), 0o600); err != nil {
			t.Fatal(err)
		}
		returns()
		remarks := func() (all []string) {
			time.Sleep(5 * twoTurns)
			for _, s := range w.r.Status() {
				all = append(all, s.LateFiles()...)
			}
			return all
		}
		if found, want := strings.Join(remarks(), "; "), "1 file of photos arrived late from a: arrives; 1 file of photos from a is still missing at b: blocked"; found != want {
			t.Errorf("found %q, expected %q", found, want)
		}
		w.removeAll("b", "blocked")
		if found, want := strings.Join(remarks(), "; "), "2 files of photos arrived late from a: arrives and blocked"; found != want {
			t.Errorf("found %q, expected %q", found, want)
		}
	})
}

// TestLostChangesAreNamedBesideOlderConflicts has more conflicts of an earlier move than a status lists.
func TestLostChangesAreNamedBesideOlderConflicts(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		write := func(site, text string, files int) {
			var all []string
			for i := range files {
				all = append(all, fmt.Sprintf("log-%d=%s", i, text))
			}
			w.put(site, all...)
		}
		writeAtBoth := func(from, to string, files int) {
			write(from, "last line of "+from, files)
			returns := w.lose(t, from)
			w.move(to)
			write(to, "first line of "+to, files)
			time.Sleep(twoTurns)
			returns()
			time.Sleep(5 * twoTurns)
		}
		write("a", "1", sampled+1)
		time.Sleep(2 * twoTurns)
		writeAtBoth("a", "b", sampled+1)
		writeAtBoth("b", "a", 1)
		var found []string
		for _, s := range w.r.Status() {
			found = append(found, s.LostChanges()...)
		}
		if len(found) != 1 || !strings.HasPrefix(found[0], "changes of photos in b lost a conflict, so a lacks them") {
			t.Errorf("found %q, expected only the changes in b", found)
		}
	})
}

// date sets the modification time of an entry.
func (w *town) date(site, key string, modified time.Time) {
	w.t.Helper()
	if err := os.Chtimes(filepath.Join(w.folders[site], key), time.Time{}, modified); err != nil {
		w.t.Fatal(err)
	}
}

// TestFilesFromTheFuture has files with the date of a wrong clock, as from a camera or an archive.
func TestFilesFromTheFuture(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "changed-at-a=1", "changed-at-b=1", "deleted-at-b=1", "same=1")
		for _, key := range []string{"changed-at-a", "changed-at-b", "deleted-at-b", "same"} {
			w.date("a", key, time.Now().Add(8*time.Hour))
		}
		time.Sleep(twoTurns)
		first, _ := os.Stat(filepath.Join(w.folders["b"], "same"))
		time.Sleep(twoTurns / 2)
		if second, _ := os.Stat(filepath.Join(w.folders["b"], "same")); !os.SameFile(first, second) {
			t.Error("an unchanged file was copied again")
		}
		w.put("a", "changed-at-a=2")
		returns := w.lose(t, "a")
		w.move("b")
		w.put("b", "changed-at-b=3")
		w.remove(t, "b", "deleted-at-b")
		returns()
		time.Sleep(3 * twoTurns)
		w.expectAll("changed-at-a=2 changed-at-b=3 same=1")
		if lost := w.hidden("conflicts"); lost != nil {
			t.Errorf("found the conflicts %q", lost)
		}
	})
}

// chmod sets the mode of entries.
func (w *town) chmod(site string, mode fs.FileMode, keys ...string) {
	w.t.Helper()
	for _, key := range keys {
		if err := os.Chmod(filepath.Join(w.folders[site], key), mode); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *town) expectMode(site string, want fs.FileMode, keys ...string) {
	w.t.Helper()
	for _, key := range keys {
		info, err := os.Stat(filepath.Join(w.folders[site], key))
		if err != nil {
			w.t.Fatal(err)
		}
		if found := info.Mode().Perm(); found != want {
			w.t.Errorf("%s at %s has the mode %o, expected %o", key, site, found, want)
		}
	}
}

// expectClosed checks the entries at a site of which the alarm about closed entries warns.
func (w *town) expectClosed(site, want string) {
	w.t.Helper()
	var found []string
	for _, s := range w.r.Status() {
		if s.Target == site && s.closedAlarm().Code != "" {
			found = s.Closed.First
		}
		if s.Condition != InSync {
			w.t.Errorf("%s to %s: %s: %s", s.Source, s.Target, s.Condition, s.Reason)
		}
	}
	if got := strings.Join(found, " "); got != want {
		w.t.Errorf("the alarm at %s is about %q, expected %q", site, got, want)
	}
}

// expectAdviceAboutClosed checks the alarm, and the warning for a move, about the file "closed" at the former site a.
func (w *town) expectAdviceAboutClosed() {
	w.t.Helper()
	all := w.r.Status()
	alarms := Alarms(Config{}, all, nil, time.Now())
	if len(alarms) != 1 || !strings.Contains(alarms[0].Headline(), "still open in b") || !strings.Contains(alarms[0].Remedy, "repeat the chmod in b") {
		w.t.Errorf("found the alarms %+v, expected the exposure and its remedy", alarms)
	}
	for _, s := range all {
		if doubts := s.Doubts(); (len(doubts) > 0) != (s.Target == "a") {
			w.t.Errorf("a move to %s has the warnings %q", s.Target, doubts)
		}
		if s.History.Checked.Before(s.CompleteTo.Add(-time.Minute)) || s.Foreign != nil {
			w.t.Errorf("%s counts as written by another program since %s", s.Target, s.History.Checked)
		}
	}
}

// TestOriginalsClosedAtAFormerSiteStayClosed closes entries just before a failure. The site that serves keeps its modes.
func TestOriginalsClosedAtAFormerSiteStayClosed(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "closed/file=1", "closed-file=1", "opened/file=1", "opened-file=1")
		w.chmod("a", 0o755, "closed", "closed-file")
		w.chmod("a", 0o700, "opened", "opened-file")
		time.Sleep(2 * twoTurns)
		w.chmod("a", 0o700, "closed", "closed-file")
		returns := w.lose(t, "a")
		w.move("b")
		w.chmod("b", 0o755, "opened", "opened-file")
		w.chmod("b", 0o775, "closed")
		w.put("b", "closed/new=2")
		returns()
		time.Sleep(2 * twoTurns)
		w.expectClosed("a", "* closed-file * closed/")
		w.expectMode("a", 0o700, "closed", "closed-file")
		w.expectMode("a", 0o755, "opened", "opened-file")
		w.expectMode("b", 0o775, "closed")
		w.expectMode("b", 0o755, "closed-file")

		w.chmod("b", 0o700, "closed", "closed-file")
		time.Sleep(twoTurns)
		w.expectAll("closed-file=1 closed/file=1 closed/new=2 opened-file=1 opened/file=1")
	})
}

// TestCopiesClosedAtAFormerSiteStayClosed closes entries when late writes are no longer collected.
func TestCopiesClosedAtAFormerSiteStayClosed(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "first=1")
		time.Sleep(twoTurns)
		w.move("b")
		w.put("b", "folder/file=1", "file=1", "changed=1")
		w.chmod("b", 0o755, "folder", "file", "changed")
		time.Sleep(time.Hour + 3*twoTurns)
		w.chmod("a", 0o700, "folder", "file", "changed")
		w.chmod("r", 0o700, "folder", "file") // it has never served
		w.put("b", "changed=22")
		time.Sleep(twoTurns)
		w.expectClosed("a", "* file * folder/")
		w.expectMode("a", 0o700, "folder", "file")
		w.expectMode("b", 0o755, "folder", "file")
		w.expectMode("r", 0o755, "folder", "file")
		if lost := w.hidden("conflicts"); len(lost) != 1 {
			t.Errorf("found the conflicts %q, expected the file that was closed and changed", lost)
		}

		order(t, w.r, func(o *Orders) { o.Run, o.Discard = o.Run+1, true })
		time.Sleep(twoTurns)
		w.expectMode("a", 0o755, "folder", "file")
		w.expectAll("changed=22 file=1 first=1 folder/file=1")
	})
}

// TestFailbackToAClosedSite moves back while the alarm about a closed file is open.
func TestFailbackToAClosedSite(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "closed=1")
		w.chmod("a", 0o755, "closed")
		time.Sleep(twoTurns)
		w.move("b")
		w.chmod("a", 0o700, "closed")
		w.put("b", "changed=1", "deleted=1")
		time.Sleep(twoTurns)
		w.expectClosed("a", "* closed")
		w.expectAdviceAboutClosed()
		w.move("a")
		w.put("a", "changed=2")
		w.remove(t, "a", "deleted")
		time.Sleep(2 * twoTurns)
		w.expectAll("changed=2 closed=1")
		w.expectMode("b", 0o700, "closed")
	})
}
