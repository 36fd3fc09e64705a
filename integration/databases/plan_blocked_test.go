package databases

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// photosPerMinute is the backlog of the dataset at the start of each run.
const photosPerMinute = 300

// testBlockedTime measures the time from the last write at the source to the first write at the target, as
// clients at both servers see it. The dataset lacks the files of a minute.
func testBlockedTime(t *testing.T, c *cluster, e engineOfPlan) {
	config, err := os.ReadFile(filepath.Join(c.dir, "pharos.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	c.changePhoto("city-a", "first")
	c.reload(strings.NewReplacer(
		"    services: [shop]\n", "    services: [shop]\n    datasets: [photos]\n", "incremental: 1s, rpo: 1m", "incremental: hourly, rpo: 2h",
		"    hooks:", "    # hooks:").Replace(string(config)), "city-a", "city-b", "remote", owner)
	var blocked, listings []time.Duration
	for round := range tier.Size(1, 1, 3) {
		for _, run := range []struct{ from, to, kind string }{{"city-a", "remote", "switchover"}, {"remote", "city-a", "failback"}} {
			name := fmt.Sprintf("%s-%d", run.kind, round)
			c.ready(run.to, run.kind)
			c.addPhotos(run.from, name)
			source, target := startLoad(t, name, 4, e.at(run.from)), startLoad(t, name+"-new", 8, e.at(run.to))
			source.more(t)
			c.must(run.to, "", run.kind, "to-remote", "--reason", "CHG-1")
			target.more(t)
			source.stop()
			target.stop()
			e.complete(source)
			if found, _ := filepath.Glob(filepath.Join(c.photos(run.to), name+"-*")); len(found) != photosPerMinute {
				t.Errorf("found %d new photos at %s, expected %d", len(found), run.to, photosPerMinute)
			}
			first := target.firstAfter(time.Time{})
			blocked, listings = append(blocked, first.Sub(source.last).Round(time.Millisecond)), append(listings, c.lastListing(first))
		}
	}
	t.Logf("%s: writes were blocked for a median of %v, of %v. One listing: %v, of %v", e.name, median(blocked), blocked, median(listings), listings)
	goal := map[string]time.Duration{"postgresql": time.Second, "mariadb": 500 * time.Millisecond}[e.name]
	limit(t, "median time without writes", median(blocked), goal+median(listings))
}

// addPhotos adds the files of the last minute at a site.
func (c *cluster) addPhotos(site, prefix string) {
	c.t.Helper()
	files := map[string]string{}
	for i := range photosPerMinute {
		files[fmt.Sprintf("%s-%d", prefix, i)] = strings.Repeat("x", 10_000)
	}
	testkit.WriteFiles(c.t, c.photos(site), files)
}

var listingLine = regexp.MustCompile(`time=(\S+) .*msg=replicated .* took=(\S+)`)

// lastListing returns the duration of the last copy that ended before a time.
func (c *cluster) lastListing(before time.Time) (took time.Duration) {
	c.t.Helper()
	var last time.Time
	for _, node := range c.nodes {
		for _, m := range listingLine.FindAllStringSubmatch(node.Log.Text(), -1) {
			at, invalidTime := time.Parse(time.RFC3339, m[1])
			d, invalidDuration := time.ParseDuration(m[2])
			if err := errors.Join(invalidTime, invalidDuration); err != nil {
				c.t.Fatal(err)
			}
			if at.After(last) && at.Before(before) {
				last, took = at, d
			}
		}
	}
	return took
}
