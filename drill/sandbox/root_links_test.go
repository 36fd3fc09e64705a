package sandbox

import (
	"os"
	"testing"
)

func TestLinksOfTheHostLeadNowhere(t *testing.T) {
	host, root := t.TempDir(), t.TempDir()
	must(t, os.Symlink(host, root+"/app"))
	if err := (&tree{root: root}).link(map[string]string{"/app/new/uploads": "uploads"}, "/data"); err == nil {
		t.Error("found no error, although the restored data is not linked")
	}
	if entries, _ := os.ReadDir(host); len(entries) > 0 {
		t.Errorf("found %v on the host, expected nothing", entries)
	}
	if f, err := openWithoutLinks(root+"/app", 0); err == nil {
		f.Close()
		t.Error("a link was opened for the tree")
	}
}
