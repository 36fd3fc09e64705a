package restorer

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// serverProcess returns the process of the PostgreSQL or MariaDB server that runs in a folder, and whether there is any.
// It uses the interlocks of these servers, because their files outlast a crash, and process IDs are reused.
func serverProcess(dir string) (pid int, runs bool) {
	if pid, runs := postgresProcess(dir); runs {
		return pid, true
	}
	return lockHolder(filepath.Join(dir, "aria_log_control"))
}

const (
	maxPIDFile = 4096 // bytes
	memoryLine = 6    // of postmaster.pid, counted from 0: the key and the ID of the shared memory
)

// postgresProcess finds the shared memory that postmaster.pid names. Each process of that server is attached to it.
func postgresProcess(dir string) (pid int, runs bool) {
	text, _ := bounded.ReadFile(filepath.Join(dir, "postmaster.pid"), maxPIDFile)
	lines := strings.Split(string(text), "\n")
	if len(lines) <= memoryLine {
		return 0, false
	}
	var key uint64
	var id int
	if _, err := fmt.Sscan(lines[memoryLine], &key, &id); err != nil {
		return 0, false
	}
	var memory unix.SysvShmDesc
	if _, err := unix.SysvShmCtl(id, unix.IPC_STAT, &memory); err != nil {
		return 0, false
	}
	sameSegment := uint32(memory.Perm.Key) == uint32(key) // after a reboot, another program can have that ID
	return int(memory.Cpid), sameSegment && memory.Nattch > 0
}

// lockHolder returns the process that has a write lock on a file, and whether there is any.
func lockHolder(path string) (pid int, locked bool) {
	f, err := bounded.Open(path, os.O_RDONLY, 0)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	err = unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock)
	return int(lock.Pid), err == nil && lock.Type != unix.F_UNLCK
}

// checkStopped returns an error if a server runs in the path. It would write to the restored data after the renames.
func (p *place) checkStopped() error {
	pid, runs := serverProcess(p.journal.Path)
	if !runs {
		return nil
	}
	return fmt.Errorf("a server still runs in %s (process %d), so that is not replaced: shut it down by hand, and correct stop of its place", p.journal.Path, pid)
}

// unitTimeout limits a question to systemd.
const unitTimeout = 5 * time.Second

// inactiveUnit returns the unit that the program stop of a place names, if the server there runs outside of that unit.
// The program would then succeed without any effect. Otherwise it returns "", also if the program is not systemctl.
func (r *Restorer) inactiveUnit(ctx context.Context, at replication.RestorePlace) string {
	stopsUnit := len(at.Stop) == 3 && filepath.Base(at.Stop[0]) == "systemctl" && at.Stop[1] == "stop"
	if !stopsUnit {
		return ""
	}
	if _, runs := serverProcess(at.Path); !runs {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()
	systemctl, unit := at.Stop[0], at.Stop[2]
	state, _ := r.run(ctx, []string{systemctl, "is-active", unit}) // it fails for all states but "active"
	if state == "inactive" || state == "failed" {
		return unit
	}
	return ""
}
