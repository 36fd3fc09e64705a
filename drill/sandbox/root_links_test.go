package sandbox

import (
	"os"
	"testing"
)

func TestLinksOfTheHostLeadNowhere(t *testing.T) {
	host, root := t.TempDir(), t.TempDir()
	must(t, os.Symlink(host, root+"/app"))
	(&tree{root: root}).link(map[string]string{"/app/new/uploads": "uploads"}, "/data")
	if entries, _ := os.ReadDir(host); len(entries) > 0 {
		t.Errorf("found %v on the host, expected nothing", entries)
	}
	if f, err := openWithoutLinks(root+"/app", 0); err == nil {
		f.Close()
		t.Error("a link was opened for the tree")
	}
}
