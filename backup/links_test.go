package backup

import (
	"os"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

func TestRefusedLinks(t *testing.T) {
	b := newBench(t)
	b.put("folder/file", []byte("text"))
	r, source := b.open(), b.source
	if _, err := OpenSource(testkit.RefusedLink(t, source) + "/folder"); safepath.Refusal(err) == nil {
		t.Errorf("a source: found %v, expected a refused link", err)
	}

	folder := b.backup(r, false)
	b.source += "/folder/file"
	single := b.backup(r, false)
	target := t.TempDir()
	link := testkit.RefusedLink(t, target)
	for _, p := range []Point{folder, single} {
		for _, to := range []string{link, link + "/new", link + "/new/newer/"} {
			_, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
			if entries, _ := os.ReadDir(target); safepath.Refusal(err) == nil || len(entries) > 0 {
				t.Errorf("%s: found %v and the entries %v, expected a refused link", to, err, entries)
			}
		}
	}
}

func TestNoLinkInASourceIsFollowed(t *testing.T) {
	b := newBench(t)
	b.put("folder/file", []byte("text"))
	check(t, os.Symlink("folder", b.source+"/link"))
	check(t, os.Symlink("file", b.source+"/folder/link"))
	for at, want := range map[string]bool{"folder/file": true, "link/file": false, "folder/link": false, "folder": false, "../x": false} {
		h, err := openRegular(b.source, at)
		if err == nil {
			h.close()
		}
		if opened := err == nil; opened != want {
			t.Errorf("%s: found %v", at, err)
		}
	}
}
