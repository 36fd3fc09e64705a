package safepath

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// Each user has a group with the same number.
const root, app, other = 0, 61001, 61002

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func makeFolder(t *testing.T, path string, user, group int, mode uint32) {
	t.Helper()
	must(t, errors.Join(os.Mkdir(path, 0o700), os.Chown(path, user, group), unix.Chmod(path, mode)))
}

// makeHost returns a folder with folders of several users and modes.
func makeHost(t *testing.T) string {
	top := t.TempDir()
	for _, f := range []struct {
		name        string
		user, group int
		mode        uint32
	}{
		{"etc", root, root, 0o755},
		{"secret", root, root, 0o700},
		{"app", app, app, 0o755},
		{"app/root", root, root, 0o755},
		{"app/other", other, other, 0o755},
		{"volume", app, app, 0o700},
		{"other", other, other, 0o755},
		{"tmp", root, root, 0o1777},
		{"open", root, root, 0o777},
		{"open/near", root, root, 0o755},
		{"team", root, app, 0o775},
		{"shared", root, app, 0o770},
		{"copy", root, root, 0o755},
		{"acl", root, root, 0o755},
	} {
		makeFolder(t, top+"/"+f.name, f.user, f.group, f.mode)
	}
	must(t, unix.Setxattr(top+"/copy", CopiedLinks, nil, 0))
	// user::rwx user:61001:rwx group::r-x mask::rwx other::r-x
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x07\x00\x49\xee\x00\x00" +
		"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x07\x00\xff\xff\xff\xff" + "\x20\x00\x05\x00\xff\xff\xff\xff"
	must(t, unix.Setxattr(top+"/acl", "system.posix_acl_access", []byte(acl), 0))
	must(t, os.Symlink(top+"/secret", top+"/etc/secret"))
	must(t, os.Symlink(top+"/volume", top+"/etc/volume"))
	must(t, os.Symlink(top, top+"/etc/top"))
	return top
}

func TestRule(t *testing.T) {
	tier.System(t)
	for name, c := range map[string]struct {
		folder string // of the link
		owner  int    // of the link
		target string // "/" at its beginning stands for the top folder
		placer string // in the refusal; "" if the link is followed
	}{
		"of root":                               {"etc", root, "/secret", ""},
		"of root to a user":                     {"etc", root, "/volume", ""},
		"to the user's volume":                  {"app", app, "/volume", ""},
		"relative":                              {"app", app, "../volume", ""},
		"missing in the user's volume":          {"app", app, "/volume/main", ""},
		"through a link of root":                {"app", app, "/etc/volume", ""},
		"behind a link between folders of root": {"app", app, "/etc/top/volume", ""},
		"to root":                               {"app", app, "/secret", "user 61001"},
		"to another user":                       {"app", app, "/other", "user 61001"},
		"to root through a link of root":        {"app", app, "/etc/secret", "user 61001"},
		"to root through the user's volume":     {"app", app, "/volume/../secret", "user 61001"},
		"to a neighbor of root":                 {"app", app, "root", "user 61001"},
		"missing in a folder of root":           {"app", app, "/secret/new", "user 61001"},
		"missing in a missing folder":           {"app", app, "/secret/new/new", "user 61001"},
		"of root in the user's folder":          {"app", root, "/secret", "user 61001"},
		"of root below the user's folder":       {"app/root", root, "/secret", "user 61001"},
		"below two users":                       {"app/other", other, "/other", "user 61001"},
		"of a user in a folder of root":         {"etc", app, "/secret", "user 61001"},
		"of root in a sticky folder":            {"tmp", root, "/secret", ""},
		"of a user in a sticky folder":          {"tmp", app, "/secret", "user 61001"},
		"to its owner in an open folder":        {"open", app, "/volume", ""},
		"of root in an open folder":             {"open", root, "/secret", "any user"},
		"to a neighbor in an open folder":       {"open", root, "near", ""},
		"through a neighbor and back":           {"open", root, "near/../near", "any user"},
		"in the folder of a group":              {"team", root, "/secret", "the group 61001"},
		"to a folder of that group":             {"team", root, "/shared", ""},
		"in a folder with an ACL":               {"acl", root, "/secret", "a user in the ACL"},
		"in a copy":                             {"copy", root, "/secret", "the source of a copy"},
	} {
		top := makeHost(t)
		link := top + "/" + c.folder + "/link"
		if strings.HasPrefix(c.target, "/") {
			c.target = top + c.target
		}
		must(t, errors.Join(os.Symlink(c.target, link), os.Lchown(link, c.owner, c.owner)))
		_, unresolved := Resolve(link + "/below")
		for _, err := range []error{Check(link), Check(link + "/below"), unresolved} {
			refused, is := errors.AsType[*LinkError](err)
			switch {
			case c.placer == "" && err != nil:
				t.Errorf("%s: found %v, expected no error", name, err)
			case c.placer == "":
			case !is || refused.Link != link || !strings.HasPrefix(refused.Placer, c.placer) || !errors.Is(err, fs.ErrPermission):
				t.Errorf("%s: found %v, expected a link that %s could have placed", name, err, c.placer)
			}
		}
	}
}

// Through /proc, a user can lead to its own mounts, where its folder contains the folders of others.
func TestLinkOfAUserDoesNotPassProc(t *testing.T) {
	tier.System(t)
	top := makeHost(t)
	link := top + "/app/link"
	must(t, os.Symlink("/proc/"+strconv.Itoa(os.Getpid())+"/root"+top+"/volume", link))
	if Check(link) == nil {
		t.Error("the link is followed")
	}
}

// A restore renames the target of a link away, and then renames the restored data to that name.
func TestLinkToAVolumeBetweenTwoRenames(t *testing.T) {
	tier.System(t)
	top := makeHost(t)
	link, data := top+"/app/main", top+"/volume/main"
	makeFolder(t, data, app, app, 0o700)
	makeFolder(t, data+".restore", app, app, 0o700)
	must(t, errors.Join(os.Symlink(data, link), os.Lchown(link, app, app)))
	for _, names := range [][2]string{{data, data + ".before"}, {data + ".restore", data}} {
		must(t, Rename(names[0], names[1]))
		if found, err := Resolve(link); found != data {
			t.Errorf("after the rename of %s: found %q, %v, expected %s", names[0], found, err, data)
		}
	}
}
