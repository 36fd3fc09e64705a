package doctor

import (
	"os"
	"path/filepath"
	"testing"
)

func TestNodeUser(t *testing.T) {
	t.Parallel()
	dir := t.TempDir() // it belongs to this user, so the process keeps its identity
	got, err := BecomeNodeUser(dir, 0)
	if want := passed("the tests run as %s", userName(os.Geteuid())); got != want || err != nil {
		t.Errorf("found %+v and %v, expected %+v", got, err, want)
	}
	got, err = BecomeNodeUser(filepath.Join(dir, "missing"), 0)
	if got.Result != NotTested || !matches("create the data folder ...", got.Remedy) || err != nil {
		t.Errorf("found %+v and %v, expected that the user is unknown without the data folder", got, err)
	}
}
