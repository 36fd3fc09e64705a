package safepath

import (
	"io/fs"
	"strings"

	"golang.org/x/sys/unix"
)

// mostLinks is the limit of Linux for the links in a path: see path_resolution(7).
const mostLinks = 40

// walk resolves a path name by name, with a descriptor for each step.
type walk struct {
	keepsLast bool        // a link at the end of the path is not followed
	creates   bool        // missing folders of the path are created, but not those in the target of a link
	perm      fs.FileMode // of those folders
	foresees  bool        // folders may be missing: the name of the end then begins with them

	writers writers // of the folders that it has passed
	links   int     // that it has followed
	inProc  int     // the number of its steps in /proc
}

// place is the end of a path. Its descriptors have the flag O_PATH.
type place struct {
	folder int
	name   string
	file   int // -1 if the folder has nothing of that name
}

func (p place) close() {
	closeFD(p.folder)
	closeFD(p.file)
}

// resolve returns the end of a path. The caller must close it.
func (w *walk) resolve(path string) (place, error) {
	if path == "" {
		return place{}, unix.ENOENT
	}
	return w.from(unix.AT_FDCWD, path, true)
}

// from resolves a path that may be relative to a folder. outermost is false for the target of a link.
func (w *walk) from(start int, path string, outermost bool) (place, error) {
	first := "."
	if strings.HasPrefix(path, "/") {
		first = "/"
	}
	at := place{folder: -1}
	var err error
	at.file, err = openAt(start, first, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return place{}, err
	}
	names := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	if len(names) == 0 {
		names = []string{"."}
	}
	for i, name := range names {
		// ".." would leave the folder that was checked.
		if at.file < 0 && w.foresees && name != ".." {
			at.name += "/" + name
			continue
		}
		closeFD(at.folder)
		folder, last := at.file, i == len(names)-1
		if folder < 0 {
			return place{}, unix.ENOENT
		}
		var notCreated error // matters only if the folder is missing
		if outermost && w.creates {
			notCreated = unix.Mkdirat(folder, name, uint32(w.perm.Perm()))
		}
		follows := !(outermost && last && w.keepsLast)
		if at, err = w.step(folder, name, follows); err != nil {
			return place{}, err
		}
		if at.file < 0 && notCreated != nil {
			at.close()
			return place{}, notCreated
		}
	}
	return at, nil
}

// step resolves one name in a folder, whose descriptor it takes over.
func (w *walk) step(folder int, name string, follows bool) (place, error) {
	at := place{folder: folder, name: name, file: -1}
	var err error
	inProc := isProc(folder)
	if inProc {
		w.inProc++ // only the kernel writes there, whoever owns a folder
	} else {
		err = w.writers.addFolder(folder)
	}
	if err == nil {
		at.file, err = openEntry(folder, name)
	}
	if err == unix.ENOENT {
		return at, nil
	}
	var stat unix.Stat_t
	if err == nil {
		err = unix.Fstat(at.file, &stat)
	}
	if err != nil {
		at.close()
		return place{}, err
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFLNK || !follows {
		return at, nil
	}
	defer at.close()
	if inProc {
		return followInProc(at)
	}
	return w.follow(at, stat.Uid)
}

// openEntry opens an entry of a folder with O_PATH. For a link, that is the link itself.
func openEntry(folder int, name string) (int, error) {
	// Only O_DIRECTORY lets the automounter mount a folder.
	fd, err := openAt(folder, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_DIRECTORY, 0)
	if err == unix.ENOTDIR {
		return openAt(folder, name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	}
	return fd, err
}

// follow returns the target of a link, unless the link is refused.
func (w *walk) follow(link place, owner uint32) (place, error) {
	w.links++
	if w.links > mostLinks {
		return place{}, unix.ELOOP
	}
	text := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(link.file, "", text)
	if err != nil {
		return place{}, err
	}
	target := string(text[:n])
	placers := w.writers.ofLink(link, owner, target)
	inProc := w.inProc
	end, err := w.target(link, target)
	_, refusedLater := err.(*LinkError)
	switch {
	case placers.none() || refusedLater:
		return end, err
	case err != nil: // the error would tell the user about folders that are closed to it
		return place{}, placers.refusal(link, target, "")
	case w.inProc > inProc: // it leads to the user's own mounts, where its folder can contain any other
		err = placers.refusal(link, target, "the kernel")
	default:
		err = placers.check(link, target, end)
	}
	if err != nil {
		end.close()
		return place{}, err
	}
	return end, nil
}

// target resolves the text of a link.
func (w *walk) target(link place, text string) (place, error) {
	if strings.HasPrefix(text, "/") {
		// The writers above this link can't place the links on the way to its target, such as /data of root.
		above := w.writers
		w.writers = writers{}
		defer w.writers.add(above)
	}
	return w.from(link.folder, text, false)
}

func isProc(folder int) bool {
	var system unix.Statfs_t
	return unix.Fstatfs(folder, &system) == nil && system.Type == unix.PROC_SUPER_MAGIC
}

// followInProc returns the target of a link in /proc. Its text only describes that target, which
// may have been renamed or deleted.
func followInProc(link place) (place, error) {
	file, err := openAt(link.folder, link.name, unix.O_PATH, 0)
	if err != nil {
		return place{}, err
	}
	folder, _ := openAt(file, ".", unix.O_PATH, 0) // -1 unless it is a folder
	return place{folder: folder, name: ".", file: file}, nil
}
