package objects

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
)

// awaitLaterTimes returns when a new ctime is over 2 s later than those of all present files.
func awaitLaterTimes(t *testing.T) {
	t.Helper()
	probe, begun := filepath.Join(t.TempDir(), "probe"), time.Now()
	testkit.Eventually(t, func() error {
		if err := os.WriteFile(probe, []byte("x"), 0o600); err != nil {
			return err
		}
		if age := changeTime(t, probe).Sub(begun); age < 2100*time.Millisecond {
			return fmt.Errorf("only %s have passed", age)
		}
		return nil
	})
}

func changeTime(t *testing.T, path string) time.Time {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	return time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())
}

// TestChangeOfAFormerCopyKeepsItsTime reverses a copy, and changes the new source without new sizes and modification times.
func TestChangeOfAFormerCopyKeepsItsTime(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	t.Parallel()
	m := newMirror(t)
	m.shell("for f in edited replaced touched kept; do echo v1 >$f; done; ln -s v1 link; head -c 17M /dev/urandom >large")
	m.expectEqual("first run")
	awaitLaterTimes(t)
	m.from, m.to = m.to, m.from
	m.options.From, m.options.To = m.options.To, m.options.From
	m.options.Target, m.options.Since, m.findings = "here", time.Now(), Findings{}

	m.shell(`t=$(mktemp); touch -r edited $t; echo v2 1<>edited; touch -r $t edited
		echo v2 >$t; touch -r replaced $t; chmod --reference replaced $t; cp -p $t replaced
		touch -h -r link $t; ln -sfn v2 link; touch -h -r $t link; rm $t
		touch -r touched touched; touch -r large large`)
	m.expectEqual("after the changes")
	for _, name := range []string{"touched", "large", "kept"} {
		if o, err := m.options.From.Store.Stat(t.Context(), name); err != nil || !o.Hashed() {
			t.Errorf("%s has its former content, but the ETag %s (%v)", name, o.ETag, err)
		}
	}

	// A late write replaces a file of the source after the trash has got it, on the condition of its ETag.
	source := m.options.From.inUse().Store
	kept, err := source.Stat(t.Context(), "kept")
	if err == nil {
		err = keepFormer(t.Context(), source, kept, store.Folder+"trash/test/", "kept")
	}
	if now, _ := source.Stat(t.Context(), "kept"); err != nil || now.ETag != kept.ETag {
		t.Errorf("the trash has changed the ETag %s to %s (%v)", kept.ETag, now.ETag, err)
	}

	// A listing that reads a file again also renews its ctime.
	checked := changeTime(t, filepath.Join(m.from, "large"))
	awaitLaterTimes(t)
	m.expectEqual("without changes")
	if now := changeTime(t, filepath.Join(m.from, "large")); !now.Equal(checked) {
		t.Errorf("the unchanged file was read again at %s", now)
	}

	m.shell("t=$(mktemp); touch -r touched $t; echo v3 1<>touched; touch -r $t touched; rm $t")
	m.options.Full = true
	m.expectEqual("full run after another change")
}

// TestClosedEntriesOfAFormerSourceAreKept reverses a dataset that follows no service, after a chmod that was not copied.
func TestClosedEntriesOfAFormerSourceAreKept(t *testing.T) {
	t.Parallel()
	m := newMirror(t)
	m.shell("mkdir -m 755 folder; echo 1 >folder/file; echo 1 >file; chmod 644 file")
	m.expectEqual("first run")
	m.shell("chmod 700 folder; chmod 660 file")
	m.from, m.to = m.to, m.from
	m.options.From, m.options.To = m.options.To, m.options.From
	m.options.Target, m.options.Since, m.findings = "here", time.Now(), Findings{}

	for range 2 {
		m.mustRun()
		if kept := m.findings.Closed; kept == nil || kept.Count != 2 {
			t.Fatalf("the run has kept %+v, expected the file and the folder", kept)
		}
	}
	m.options.Discard = true
	m.expectEqual("after --discard")
}
