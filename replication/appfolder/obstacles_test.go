package appfolder

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestObstacles(t *testing.T) {
	wiki := State{Owner: "www-data", Foreign: true, Application: "www-data", GivesAway: true}
	shared := State{Owner: "pharos", Application: "shop", Group: "shop"}
	for _, tc := range []struct {
		name           string
		source, target State
		want           string
	}{
		{"all is right", wiki, wiki, ""},
		{"the user has another name there", wiki, State{Owner: "apache", Foreign: true, Application: "apache", GivesAway: true}, ""},
		{"the node runs as the application", wiki, State{Owner: "www-data"}, ""},
		{"the application runs as the node", State{Owner: "pharos"}, State{Owner: "pharos"}, ""},
		{"both write through a group", shared, State{Owner: "pharos", Group: "shop"}, ""},
		{"but not there", shared, State{Owner: "pharos"}, "belongs to pharos, so shop could not write"},
		{"the folder of the node", wiki, State{Owner: "pharos", GivesAway: true}, "run chown -R www-data: /srv/images on b"},
		{"the folder of root", State{Owner: "root", Application: "www-data"}, State{Owner: "root"}, "belongs to root"},
		{"several users", State{Owner: "root", Application: "ann", Users: []string{"ann", "bob"}}, State{Owner: "root"}, "a dataset of its own"},
		{"an ACL", State{Owner: "pharos", OwnACL: "f"}, State{Owner: "pharos"}, "ACLs are not copied"},
		{"an ACL in a shared folder", State{Group: "ACL", OwnACL: "f"}, State{Group: "ACL"}, "ACLs are not copied"},
		{"an ACL, and the folder of root", State{Owner: "root", Application: "www-data", OwnACL: "f"}, State{Owner: "root"}, "belongs to root"},
		{"no capabilities", wiki, State{Owner: "www-data", Foreign: true}, "pharos systemd"},
		{"a refused link", wiki, State{Refused: &safepath.LinkError{Link: "/srv/images", Target: "/etc", Placer: "www-data", Owner: "root"}}, "refused the link /srv/images"},
		{"earlier copies", wiki, State{Owner: "www-data", Foreign: true, GivesAway: true, Withheld: "3"}, `such as "3"`},
	} {
		tc.source.Folder, tc.source.Node = Folder{"images", "city-a", "/srv/images"}, "a"
		tc.target.Folder, tc.target.Node = Folder{"images", "city-b", "/srv/images"}, "b"
		all, got := States{tc.source, tc.target}, ""
		for _, o := range all.Obstacles("images", "city-a", "city-b") {
			got += o.String()
		}
		if alarmed := len(all.Alarms("b")) > 0; !strings.Contains(got, tc.want) || alarmed != (tc.want != "") {
			t.Errorf("%s: found %q, alarm: %t, expected %q", tc.name, got, alarmed, tc.want)
		}
	}
}

func TestFoldersOfSeveralUsers(t *testing.T) {
	tier.System(t)
	for _, tc := range []struct {
		name, script string
		want         []string
	}{
		{"homes", "install -d -o daemon a; install -d -o bin b", []string{"bin", "daemon"}},
		{"one has most files", "install -d -o daemon a a/1 a/2; install -d -o bin b", []string{"bin", "daemon"}},
		{"mailboxes in a group", "chmod 2775 .; install -o daemon -m 600 /dev/null a; install -o bin -m 600 /dev/null b", []string{"bin", "daemon"}},
		{"a private folder in that of the application", "chown daemon .; install -d -o bin -m 700 b", []string{"bin", "daemon"}},
		{"a file of a helper", "chown daemon .; install -o bin -m 644 /dev/null b", nil},
		{"two writers in a group", "chmod 2775 .; install -d -o daemon -m 775 a; install -d -o bin -m 775 b", nil},
		{"one user and root", "install -d -o daemon -m 700 a; install -d -m 700 b", nil},
	} {
		cmd := exec.Command("sh", "-ec", tc.script)
		cmd.Dir = t.TempDir()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", tc.name, err, out)
		}
		s, _, err := Inspect(t.Context(), Folder{Path: cmd.Dir}, inspectedEntries)
		if err != nil || !slices.Equal(s.Users, tc.want) {
			t.Errorf("%s: found %q (%v), expected %q", tc.name, s.Users, err, tc.want)
		}
		if o, found := (States{s}).Obstacle(s); tc.want != nil && (!found || strings.Contains(o.Next(), "chown")) {
			t.Errorf("%s: found %q, expected an obstacle without chown", tc.name, o)
		}
	}
}

func TestObstaclesAtTheSource(t *testing.T) {
	all := States{
		{Folder: Folder{"images", "city-a", "/srv/images"}, Refused: &safepath.LinkError{Link: "/srv/images"}},
		{Folder: Folder{"images", "remote", "/srv/images"}, Owner: "www-data", Foreign: true},
	}
	if found := all.Obstacles("images", "city-a", "city-b"); len(found) != 1 || !strings.Contains(found[0].Cause(), "refused the link") {
		t.Errorf("found %v, expected the link", found)
	}
	if found := all.Obstacles("images", "remote", "city-b"); len(found) > 0 {
		t.Errorf("found %v, expected none: the owners at the source and links at other sites do not matter", found)
	}
}

func TestACLsThatCopiesLose(t *testing.T) {
	tier.System(t)
	const shared = "default u::7 u:61:7 g::7 m::7 o::0"
	for _, tc := range []struct {
		name, top, file string // ACLs
		want            bool
	}{
		{"inherited", shared, "", false},
		{"closed by its mode", shared, "u::6 u:61:7 g::7 m::4 o::0", false},
		{"closed to the group", shared, "u::6 u:61:6 g::0 m::6 o::0", true},
		{"one more user", shared, "u::6 u:61:6 u:62:6 g::6 m::6 o::0", true},
		{"Samba", "", "windows", true},
		{"a reader for backups, in a folder of one user", "", "u::6 u:62:4 g::4 m::4 o::0", false},
	} {
		dir := t.TempDir()
		storetest.SetACL(t, dir, tc.top)
		if err := errors.Join(os.Chmod(dir, 0o770), os.Chown(dir, 0, 50), os.WriteFile(dir+"/f", nil, 0o660), os.Chown(dir+"/f", 0, 50)); err != nil {
			t.Fatal(err)
		}
		storetest.SetACL(t, dir+"/f", tc.file)
		source, _, err := Inspect(t.Context(), Folder{"share", "city-a", dir}, inspectedEntries)
		target := State{Folder: Folder{"share", "city-b", dir}, Owner: "root", Group: source.Group}
		found := States{source, target}.Obstacles("share", "city-a", "city-b")
		if got := len(found) > 0; got != tc.want || err != nil {
			t.Errorf("%s: found %v (%v), expected an obstacle: %t", tc.name, found, err, tc.want)
		}
	}
}

// TestDefaultACLWithoutSetgid lets the user 61 write to a folder of the user 50 through a default ACL, as is usual for PHP.
func TestDefaultACLWithoutSetgid(t *testing.T) {
	tier.System(t)
	for _, tc := range []struct {
		name, script string
		want         bool
	}{
		{"it writes to the top folder", "chmod 770 .", true},
		{"it writes only to a subfolder", "chmod 750 .", true},
		{"after the remedy", "chmod 770 .; chmod g+s . uploads", false},
	} {
		const upload = "setpriv --reuid 61 --regid 61 --clear-groups touch new"
		cmd := exec.Command("sh", "-ec", "mkdir uploads; chown -R 50:50 .; "+tc.script+"; cd uploads; "+upload)
		cmd.Dir = t.TempDir()
		storetest.SetACL(t, cmd.Dir, "default u::7 u:61:7 g::5 m::7 o::0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", tc.name, err, out)
		}
		s, _, err := Inspect(t.Context(), Folder{Path: cmd.Dir}, inspectedEntries)
		o, found := States{s}.Obstacle(s)
		if err != nil || found != tc.want || found && !strings.Contains(o.Next(), "chmod g+s") {
			t.Errorf("%s: found %q (%v), expected an obstacle that names chmod g+s: %t", tc.name, o, err, tc.want)
		}
	}
}
