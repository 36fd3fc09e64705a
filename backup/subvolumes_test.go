package backup

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/exclude"
)

// mountBtrfs returns the top folder of a file system that these commands have made:
//
//	truncate -s 16M btrfs.img; mkfs.btrfs --mixed btrfs.img; mount btrfs.img /mnt; cd /mnt
//	btrfs subvolume create data; btrfs subvolume create data/uploads; mkdir data/empty
//	echo settings >data/settings; echo photo >data/uploads/photo
//	btrfs subvolume snapshot -r data snapshot
func mountBtrfs(t *testing.T) string {
	image, folder := filepath.Join(t.TempDir(), "image"), t.TempDir()
	const script = `zcat testdata/btrfs.img.gz >"$0" && mount -o loop,ro "$0" "$1"`
	if out, err := exec.Command("sh", "-c", script, image, folder).CombinedOutput(); err != nil {
		t.Fatalf("mount Btrfs: %v: %s", err, out)
	}
	t.Cleanup(func() { check(t, unix.Unmount(folder, unix.MNT_DETACH)) })
	return folder
}

func TestSubvolumeThatASnapshotLacksIsNamed(t *testing.T) {
	tier.System(t)
	b, top := newBench(t), mountBtrfs(t)
	r := b.open()
	uploads, err := exclude.Parse("/uploads/")
	check(t, err)
	for _, c := range []struct {
		source  string
		exclude exclude.Patterns
		want    []string
	}{
		{source: "snapshot", want: []string{"uploads"}},
		{source: ".", want: []string{"snapshot/uploads"}},
		{source: "snapshot", exclude: exclude.Patterns{uploads}},
		{source: "data"},
	} {
		from, err := OpenSource(filepath.Join(top, c.source))
		check(t, err)
		from.Exclude = c.exclude
		p, err := r.Backup(t.Context(), from, false, &counts{})
		check(t, err)
		named := strings.Contains(p.SubvolumeText(), "uploads")
		if !slices.Equal(p.EmptySubvolumes, c.want) || named != (c.want != nil) {
			t.Errorf("%s without %v: found %q and the text %q, want %q", c.source, c.exclude, p.EmptySubvolumes, p.SubvolumeText(), c.want)
		}
	}
}
