package backup

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/policy/words"
)

// A snapshot of Btrfs is not recursive: it has an empty folder in place of each nested subvolume.
// Its recovery points lack those files from the first one on, so max_change can't notice that.

// emptySubvolumeInode is the number of such a folder: BTRFS_EMPTY_SUBVOL_DIR_OBJECTID in linux/btrfs_tree.h.
const emptySubvolumeInode = 2

// noteEmptySubvolume notes a folder of the source if it stands for a subvolume that its snapshot lacks.
func (r *reading) noteEmptySubvolume(h handle, folder file) {
	if folder.inode.Number != emptySubvolumeInode {
		return
	}
	var system unix.Statfs_t
	// The top folder of ext4 has the same number.
	if unix.Fstatfs(h.fd(), &system) != nil || uint32(system.Type) != unix.BTRFS_SUPER_MAGIC {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.emptySubvolumes = append(r.emptySubvolumes, folder.path)
}

// firstEmptySubvolumes returns note.EmptySubvolumes.
func (r *reading) firstEmptySubvolumes() []string {
	const most = 10
	slices.Sort(r.emptySubvolumes)
	return r.emptySubvolumes[:min(len(r.emptySubvolumes), most)]
}

// SubvolumeText names the subvolumes whose files a recovery point lacks. It is empty if there are none.
func (p Point) SubvolumeText() string {
	if len(p.EmptySubvolumes) == 0 {
		return ""
	}
	const format = "the files of %s are missing, because a snapshot of Btrfs omits nested subvolumes: " +
		"give each a dataset of its own, and exclude it from this one"
	return fmt.Sprintf(format, words.Some(p.EmptySubvolumes))
}
