package dblog

import (
	"archive/tar"
	"errors"
	"os"
	"strings"
	"testing"
)

// TestOwner expects the IDs that a user has on this host, and those of the backup if there is no such user.
func TestOwner(t *testing.T) {
	for name, want := range map[string][2]int{"root": {0, 0}, "no-such-user": {4711, 4712}} {
		if uid, gid := owner(&tar.Header{Uname: name, Uid: 4711, Gid: 4712}); uid != want[0] || gid != want[1] {
			t.Errorf("%s: found the IDs %d and %d, want %v", name, uid, gid, want)
		}
	}
}

// TestStartCommandIsQuoted expects a command that is safe to paste, whatever the name of the destination is.
func TestStartCommandIsQuoted(t *testing.T) {
	parent := t.TempDir()
	dir := parent + "/it's $new"
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(dir+"/PG_VERSION", []byte("18\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	quoted := "'" + parent + `/it'\''s $new'`
	if got, want := must(startCommand(dir)), "/18/bin/pg_ctl -D "+quoted+" -l "+quoted+"/restore.log "; !strings.Contains(got, want) {
		t.Errorf("found %s, want %s", got, want)
	}
}

func TestMissingUserOfTheServerIsNamed(t *testing.T) {
	for name, want := range map[string]int{"root": 0, "no-such-user": 1} {
		if got := unmappedOwner(name, 4711, "/srv/data"); len(got) != want {
			t.Errorf("%s: found the warnings %q, expected %d", name, got, want)
		}
	}
}
