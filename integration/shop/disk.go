package main

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
)

// The folders with the disks of a node and of a database server.
const (
	nodeDisk     = "/var/lib/pharos"
	secondFolder = "/var/lib/pharos-replicate" // of the second node; it is on the disk of the system
	databaseDisk = "/var/lib"
)

// mountImage mounts the ext4 image of a machine. The options end the favors that ext4 does to programs that omit a
// sync: the flush before a rename, and the commit every 5 s. The image has no cache that needs barriers.
const mountImage = "mount -o loop,noatime,noauto_da_alloc,commit=600,barrier=0,noinit_itable /run/disk "

// newDisk returns a script that mounts an empty disk. A volatile disk can lose its unsynced data; a machine has at
// most one. Both kinds are in memory, but the other kind needs less of the processors.
func newDisk(folder string, volatile bool) string {
	if !volatile {
		return "mount -t tmpfs -o mode=755 disk " + folder + "\n"
	}
	return "truncate -s 8G /run/disk; mkfs.ext4 -q -m 0 -J size=16 -E assume_storage_prezeroed=1 /run/disk\n" +
		mountImage + folder + "; rmdir " + folder + "/lost+found\n"
}

// fillDisk returns the scripts that use up the space of a disk, and undo that.
func fillDisk(folder string, volatile bool) (fill, free string) {
	if !volatile {
		return fmt.Sprintf(`mount -o remount,size=$(($(df --output=used %[1]s | tail -n 1) + 20000))k %[1]s; ! cat /dev/zero >%[1]s/filler`, folder),
			fmt.Sprintf(`rm -f %[1]s/filler; mount -o remount,size=50%% %[1]s`, folder)
	}
	// Reserved blocks need no memory.
	return fmt.Sprintf(`fallocate -l 8G %[1]s/filler || true; ! cat /dev/zero >>%[1]s/filler`, folder), fmt.Sprintf(`rm -f %s/filler`, folder)
}

// loseUnsynced discards all data that was not written to a volatile disk yet, as xfstests does, and recovers the file
// system from its journal. The programs of the machine must have been killed.
func loseUnsynced(m *lab.Machine, folder string) error {
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	root, err := os.Open(m.Path(folder))
	if err != nil {
		return err
	}
	if err := errors.Join(unix.IoctlSetPointerInt(int(root.Fd()), shutdown, noLogFlush), root.Close()); err != nil {
		return fmt.Errorf("shut down %s of %s: %w", folder, m.Name(), err)
	}
	err = testkit.Poll{}.Until(func() error { // killed programs need a moment to close their files
		_, err := run(m, "umount "+folder)
		return err
	})
	if err == nil {
		_, err = run(m, mountImage+folder)
	}
	return err
}

// volatileDisks returns the folder of each machine of a site that loses its unsynced data with the power.
func (d *deployment) volatileDisks(s *site) map[*lab.Machine]string {
	if !d.volatile {
		return nil
	}
	return map[*lab.Machine]string{s.edge: nodeDisk, s.database: databaseDisk}
}

// syncDisks stores the files of the setup, which would be days old in a real loss of power.
func (d *deployment) syncDisks() error {
	return d.forSites(d.sites, func(s *site) (err error) {
		for m, folder := range d.volatileDisks(s) {
			_, failed := run(m, "sync -f "+folder)
			err = errors.Join(err, failed)
		}
		return err
	})
}
