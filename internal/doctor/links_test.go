package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/replication"
)

func TestRefusedLinksAreFailures(t *testing.T) {
	source, place := testkit.RefusedLink(t, t.TempDir()), testkit.RefusedLink(t, t.TempDir())
	s := &config.Settings{}
	s.Node.Name, s.Node.Site, s.Node.Roles.Replicate = "a", "city", true
	at := func(name, dir string) replication.Location {
		return replication.Location{Name: name, Site: "city", Node: "a", Dir: dir}
	}
	s.Replication = replication.Config{Node: "a", Site: "city", Nodes: []replication.Node{{Name: "a", Site: "city"}}, Datasets: []replication.Dataset{{
		Name: "uploads", Source: at("", source), Targets: []replication.Location{at("vault", t.TempDir())},
		Points: &replication.Points{Places: []replication.RestorePlace{{Node: "a", Site: "city", Path: place}}},
	}}}
	found := Run(t.Context(), Input{Settings: s, Subjects: []string{"stores"}, Timeout: time.Minute}).Findings
	for object, link := range map[string]string{"source of uploads": source, "place of uploads": place} {
		named := slices.ContainsFunc(found, func(f Finding) bool {
			return f.Object == object && f.Result == Failed && strings.Contains(f.Text, "refused the link "+link)
		})
		if !named {
			t.Errorf("found %+v, expected the link of the %s", found, object)
		}
	}
}
