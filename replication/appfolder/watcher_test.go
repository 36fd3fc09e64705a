package appfolder

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/scloudstack/pharos/store"
)

func TestWatcherClosesRecordsOfEarlierBuilds(t *testing.T) {
	dir := t.TempDir()
	leases := filepath.Join(dir, store.Leases)
	if os.MkdirAll(leases, 0o700) != nil || os.Chmod(leases, 0o755) != nil {
		t.Fatal("no folder was made")
	}
	var w Watcher
	w.Set(nil, Stores{dir: false})
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that it runs once
	_ = w.Run(ctx)
	if info, err := os.Stat(leases); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("found %v and %v, expected the mode 0700", info, err)
	}
}
