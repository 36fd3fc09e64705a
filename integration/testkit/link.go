package testkit

import (
	"os"
	"path/filepath"
)

// RefusedLink returns a new link to an absolute path that Pharos must not follow, because all users
// can write to its folder. It needs no other user.
func RefusedLink(t TB, target string) string {
	t.Helper()
	folder := ShortDir(t)
	link := filepath.Join(folder, "link")
	must(t, os.Chmod(folder, 0o777))
	must(t, os.Symlink(target, link))
	return link
}
