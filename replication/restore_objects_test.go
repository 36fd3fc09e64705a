package replication

import (
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestCopiesKeepTheirModes(t *testing.T) {
	tier.System(t)
	want := map[string]fs.FileMode{
		"key": 0o600, "page": 0o644, "read-only": 0o444, "program": 0o755 | fs.ModeSetuid,
		"private/": 0o700, "private/open/": 0o755, "private/open/note": 0o644, "team/": 0o770, "team/plan": 0o660,
	}
	source := objects.Place{Store: storetest.OpenDir(t, storetest.FolderWith(t, want))}
	want["program"] = 0o755
	bucket, err := store.OpenS3(storetest.StartServer(t).Settings(t, "copies"))
	if err != nil {
		t.Fatal(err)
	}
	vault := storetest.FolderWith(t, nil)
	for name, target := range map[string]objects.Place{"directory": {Store: storetest.OpenDir(t, vault), Prefix: "copy/"}, "bucket": {Store: bucket, Prefix: "copy/"}} {
		pass(t, source, target)
		restored := filepath.Join(t.TempDir(), "new")
		to, err := Dataset{}.openDestination(nil, restored)
		if err == nil {
			_, err = objects.Restore(t.Context(), target, to, "", false, &meter.Progress{})
		}
		if diff := cmp.Diff(want, storetest.ModesIn(t, restored)); diff != "" || err != nil {
			t.Errorf("restore from the %s: %v (-want +got):\n%s", name, err, diff)
		}
		if mode := storetest.ModesIn(t, filepath.Dir(restored))["new/"]; mode != 0o700 {
			t.Errorf("the new destination has %v", mode)
		}
	}
	if diff := cmp.Diff(want, storetest.ModesIn(t, filepath.Join(vault, "copy"))); diff != "" {
		t.Errorf("copy (-want +got):\n%s", diff)
	}
}
