package safepath

import (
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Mount is a line of mountinfo: see proc_pid_mountinfo(5).
type Mount struct {
	Device string // major:minor
	Root   string // the folder of the file system that is shown
	Point  string // where it is shown
}

// Mounts returns those of this process. A later mount covers an earlier one with the same Point.
func Mounts() (all []Mount, _ error) {
	table, err := os.ReadFile("/proc/self/mountinfo")
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace
	for line := range strings.Lines(string(table)) {
		if f := strings.Split(line, " "); len(f) > 4 {
			all = append(all, Mount{f[2], unescape(f[3]), unescape(f[4])})
		}
	}
	return all, err
}

// IsMountPoint reports whether a file system is mounted at an open file. It also finds bind mounts, which have the
// device of their parent.
func IsMountPoint(f *os.File) bool {
	var own, parent unix.Statx_t
	if unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, 0, &own) != nil {
		return false
	}
	if own.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return own.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
	}
	if unix.Statx(unix.AT_FDCWD, filepath.Dir(RealPath(f)), 0, 0, &parent) != nil { // before Linux 5.8
		return false
	}
	return own.Dev_major != parent.Dev_major || own.Dev_minor != parent.Dev_minor
}

// Attached returns the mount points that would stay with a folder if it was renamed: those inside of it, and those elsewhere
// that show it or a part of it. The path must have no links.
func Attached(all []Mount, path string) (inside, showing []string) {
	var holder Mount
	for _, m := range all {
		if Within(path, m.Point) && len(m.Point) >= len(holder.Point) {
			holder = m
		}
	}
	own := filepath.Join(holder.Root, strings.TrimPrefix(path, holder.Point))
	for _, m := range all {
		switch {
		case m.Point == path:
		case Within(m.Point, path):
			inside = append(inside, m.Point)
		case m != holder && m.Device == holder.Device && Within(m.Root, own):
			showing = append(showing, m.Point)
		}
	}
	return inside, showing
}

// Within reports whether a clean path is a folder, or is below it.
func Within(path, folder string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(folder, "/")+"/")
}
