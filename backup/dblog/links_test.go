package dblog

import (
	"os"
	"testing"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

func TestRefusedLinks(t *testing.T) {
	target := t.TempDir()
	testkit.WriteFiles(t, target, map[string]string{"node.key": "secret", "PG_VERSION": "15", noteFile: "{}"})
	link := testkit.RefusedLink(t, target)
	errs := map[string]error{}
	_, errs["destination"] = newDataDirectory(link+"/new", 0)
	_, errs["staged directory"] = openStaged(link)
	_, errs["present configuration"] = hostConfiguration(link)
	_, errs["present owner"] = Fetch(t.Context(), database.PostgreSQL, Log{}, Restore{To: t.TempDir()}, link)
	_, errs["version"] = startCommand(link)
	for name, err := range errs {
		if safepath.Refusal(err) == nil {
			t.Errorf("%s: found %v, expected a refused link", name, err)
		}
	}
	if entries, _ := os.ReadDir(target); len(entries) != 3 {
		t.Errorf("found the entries %v, expected no new entry", entries)
	}
}
