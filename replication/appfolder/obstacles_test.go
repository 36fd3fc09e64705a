package appfolder

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/safeguard/safepath"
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
