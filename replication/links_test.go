package replication

import (
	"os"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

func TestRefusedLinkOfAPlaceIsAnObstacle(t *testing.T) {
	link := testkit.RefusedLink(t, t.TempDir())
	for _, path := range []string{link, link + "/data", link + "/not/yet"} {
		found := Dataset{}.InspectDestination(path).Obstacles(Choice{Size: 1})
		if len(found) != 1 || !found[0].Vital() || !strings.HasPrefix(found[0].Cause(), "refused the link "+link) {
			t.Errorf("%s: found %v, expected only the link", path, found)
		}
	}
}

// The keys in the present data directory are copied into a restored database.
func TestRefusedLinkIsNoPresentDirectory(t *testing.T) {
	link := testkit.RefusedLink(t, t.TempDir())
	d := Dataset{Points: &Points{Places: []RestorePlace{{Path: link}}}}
	if found := d.replacedBy(link + ".restore-a"); found != link {
		t.Errorf("found %q, expected the link, which its reader refuses", found)
	}
}

func TestObjectsAreNotRestoredThroughARefusedLink(t *testing.T) {
	target := t.TempDir()
	_, err := Dataset{}.openDestination(nil, testkit.RefusedLink(t, target)+"/new")
	if entries, _ := os.ReadDir(target); safepath.Refusal(err) == nil || len(entries) > 0 {
		t.Errorf("found %v and the entries %v, expected a refused link", err, entries)
	}
}
