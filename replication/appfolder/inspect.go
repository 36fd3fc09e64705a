package appfolder

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
)

// Folder is the top folder of a dataset at a site at which an application uses it, or would after a failover.
type Folder struct {
	Dataset string `json:"dataset"`
	Site    string `json:"site"`
	Path    string `json:"path"`
}

// State has the facts that decide whether an application can use a Folder. Users are names, or numbers if they have none.
type State struct {
	Folder
	Node  string `json:"node"`
	Owner string `json:"owner"` // of the top folder
	// Foreign reports that Owner is neither root nor the user of the node.
	Foreign bool `json:"foreign,omitempty"`
	// Application is such a user that owns the top folder, or most of its entries; empty if there is none.
	Application string `json:"application,omitempty"`
	// Users are such users that need different owners for their entries, as in /home; at most three, and nil unless there
	// are several.
	Users []string `json:"users,omitzero"`
	// Group is the group that all new files take, if it may write to the top folder and to all folders of such users. A
	// default ACL counts as the group "ACL".
	Group     string `json:"group,omitempty"`
	GivesAway bool   `json:"gives_away,omitempty"` // see store.CanGiveAway
	// Withheld is a copy that still belongs to the node, although the top folder is Foreign; empty if there is none.
	Withheld string `json:"withheld,omitempty"`
	// OwnACL is an entry whose users would lose their access, because no copy gets its ACL; empty if there is none.
	OwnACL string `json:"own_acl,omitzero"`
	// Refused is the link in Path that Pharos does not follow; nil if there is none. Nothing else is known then.
	Refused *safepath.LinkError `json:"refused,omitempty"`
}

// Omissions are the entries of a folder that a copy leaves out, or gives another owner or ACL.
type Omissions struct {
	Special     Sample // devices, sockets and pipes
	OtherOwners Sample // than that of the top folder
	OtherACLs   Sample // than the default ACL of the top folder
}

// Sample is a number of entries, with the paths of the first ones.
type Sample struct {
	Count int
	First []string
}

func (s *Sample) add(path string) {
	const most = 3
	s.Count++
	if s.Count <= most {
		s.First = append(s.First, path)
	}
}

// inspection is a walk through a folder, level by level.
type inspection struct {
	State
	Omissions
	top     *os.File
	acl     store.TopACL
	shared  bool // the top folder has a group for all writers
	owner   int  // of the top folder
	left    int  // number of entries that may still be read
	queue   []string
	entries int          // files and folders that were found
	owned   map[int]int  // the same by owner
	private map[int]bool // the owners of entries that nobody else may read
}

// Inspect reads at most a number of entries below a folder, the upper ones first. It skips the folders that it may not
// read: a copy reports those. If ctx ends, the results are those until then.
func Inspect(ctx context.Context, f Folder, most int) (State, Omissions, error) {
	nearest, err := store.OpenTopFolder(f.Path)
	if refused, is := errors.AsType[*safepath.LinkError](err); is {
		return State{Folder: f, Refused: refused}, Omissions{}, nil
	}
	if err != nil {
		return State{}, Omissions{}, err
	}
	defer func() { _ = nearest.Close() }()
	top, err := nearest.Stat()
	if err != nil {
		return State{}, Omissions{}, err
	}
	in := &inspection{owner: ownerOf(top), left: most, queue: []string{"."}, owned: map[int]int{}, private: map[int]bool{}}
	in.State = State{Folder: f, Owner: userName(in.owner), Foreign: isForeign(in.owner), GivesAway: store.CanGiveAway()}
	switch {
	case top.Mode()&groupWrites == 0:
	case store.HasDefaultACL(nearest):
		in.Group = "ACL"
	case top.Mode()&fs.ModeSetgid != 0:
		in.Group = groupName(top)
	}
	if nearest.Name() != filepath.Clean(f.Path) { // it is missing
		in.queue = nil
	}
	in.top, in.shared = nearest, in.Group != ""
	in.acl, err = store.ReadTopACL(nearest)
	if err != nil {
		return State{}, Omissions{}, err
	}
	for ; len(in.queue) > 0 && in.left > 0 && ctx.Err() == nil; in.queue = in.queue[1:] {
		in.read(ctx, in.queue[0])
	}
	in.Application, in.Users = in.application(), in.users()
	return in.State, in.Omissions, ctx.Err()
}

func (in *inspection) application() string {
	if in.Foreign {
		return in.Owner
	}
	for owner, n := range in.owned {
		if isForeign(owner) && 2*n > in.entries {
			return userName(owner)
		}
	}
	return ""
}

// users returns State.Users.
func (in *inspection) users() (names []string) {
	// Without a user or a group that gets all copies, each user loses its entries.
	nobodyGetsAll := !in.Foreign && in.Group == ""
	for owner := range in.owned {
		if isForeign(owner) && owner != in.owner && (in.private[owner] || nobodyGetsAll) {
			names = append(names, userName(owner))
		}
	}
	if in.Foreign {
		names = append(names, in.Owner)
	}
	if len(names) < 2 {
		return nil
	}
	slices.Sort(names)
	return names[:min(len(names), 3)]
}

func (in *inspection) read(ctx context.Context, folder string) {
	f, err := in.open(folder)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }()
	for err == nil && in.left > 0 && ctx.Err() == nil {
		var entries []fs.FileInfo
		entries, err = f.Readdir(min(in.left, 1024))
		in.left -= len(entries)
		for _, e := range entries {
			in.note(f, filepath.Join(folder, e.Name()), e)
		}
	}
}

// open opens a folder below the top folder, without following a link.
func (in *inspection) open(folder string) (*os.File, error) {
	const flags = os.O_RDONLY | syscall.O_DIRECTORY | syscall.O_NOFOLLOW
	parent := in.top
	if folder != "." {
		var err error
		if parent, err = in.open(filepath.Dir(folder)); err != nil {
			return nil, err
		}
		defer func() { _ = parent.Close() }()
	}
	fd, err := syscall.Openat(int(parent.Fd()), filepath.Base(folder), flags|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), folder), nil
}

func (in *inspection) note(parent *os.File, path string, e fs.FileInfo) {
	switch {
	case path+"/" == store.Folder || path == "lost+found":
		return
	case e.Mode()&fs.ModeSymlink != 0:
		return
	case e.IsDir():
		in.queue = append(in.queue, path)
	case !e.Mode().IsRegular():
		in.Special.add(path)
		return
	}
	owner := ownerOf(e)
	in.noteACL(parent, path, owner)
	if owner != in.owner {
		in.OtherOwners.add(path)
	}
	in.owned[owner]++
	in.entries++
	if e.Mode()&othersRead == 0 {
		in.private[owner] = true
	}
	if isForeign(owner) && e.IsDir() && e.Mode()&groupWrites == 0 {
		in.Group = ""
	}
	if in.Withheld != "" || !in.Foreign {
		return
	}
	// Packages put files of root into the folders of their applications, such as .htaccess.
	fileOfRoot := owner == 0 && !e.IsDir()
	if owner == os.Geteuid() && !fileOfRoot {
		in.Withheld = path
	}
}

// noteACL notes an entry of an open folder if its copy would lose rights with its ACL.
func (in *inspection) noteACL(parent *os.File, path string, owner int) {
	fd, err := unix.Openat(int(parent.Fd()), filepath.Base(path), unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), path)
	defer func() { _ = f.Close() }()
	loss, err := in.acl.Loss(f)
	if err != nil || !loss.Rights {
		return
	}
	in.OtherACLs.add(path)
	writerNeedsACL := isForeign(owner) && owner != in.owner && store.HasDefaultACL(in.top)
	// Otherwise the application owns the copies, and needs no ACL.
	neededByUsers := in.shared || loss.Windows || writerNeedsACL
	if neededByUsers && in.OwnACL == "" {
		in.OwnACL = path
	}
}

const (
	groupWrites fs.FileMode = 0o020
	othersRead  fs.FileMode = 0o044 // the group, or all users
)

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

func isForeign(owner int) bool { return owner != 0 && owner != os.Geteuid() }

func userName(id int) string {
	if u, err := user.LookupId(strconv.Itoa(id)); err == nil {
		return u.Username
	}
	return strconv.Itoa(id)
}

func groupName(info fs.FileInfo) string {
	id := strconv.Itoa(int(info.Sys().(*syscall.Stat_t).Gid))
	if g, err := user.LookupGroupId(id); err == nil {
		return g.Name
	}
	return id
}
