package node

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// TestAlarmsOfLostOwner has a dataset whose only eligible node has just died. Another node reports that it misses its goal,
// and the RPO as a metric.
func TestAlarmsOfLostOwner(t *testing.T) {
	now := time.Now()
	r := replication.New(replication.Config{Node: "b", Datasets: []replication.Dataset{{Name: "photos", Targets: []replication.Location{{Name: "remote"}}}}},
		replication.Cluster{}, slog.New(slog.DiscardHandler))
	n := &Node{replicator: r}
	last := []replication.Status{{
		Dataset: "photos", Target: "remote", Lease: "remote", Owner: "a", Goal: 30 * time.Minute, Read: now,
		Condition: replication.InSync, CompleteTo: now.Add(-40 * time.Minute),
	}}
	text, err := json.Marshal(last)
	if err != nil {
		t.Fatal(err)
	}
	n.reports.byNode = map[policy.NodeID]received{"a": {report: report{Parts: map[string]json.RawMessage{"replicate": text}}}}
	all := n.newestReplication(r.Status())
	alarms := replication.Alarms(replication.Config{}, all, nil, now)
	if len(alarms) != 1 || !strings.HasPrefix(alarms[0].Headline(), "replication of photos to remote is late") || !alarms[0].Shared {
		t.Errorf("found %+v", alarms)
	}
	former := last[0] // the job of another target, whose state is older than the last change of the direction
	former.Lease, former.Read, former.CompleteTo = "cloud", now.Add(-time.Hour), now.Add(-time.Hour)
	all = append([]replication.Status{former}, all...)
	n.parts = []part{{metrics: func(out scrape) { replicationMetrics(all, now, out) }}}
	want := `
# HELP pharos_replication_rpo_seconds Time for which changes would be lost if the source were destroyed now.
# TYPE pharos_replication_rpo_seconds gauge
pharos_replication_rpo_seconds{dataset="photos",target="remote"} 2400
`
	if err := testutil.CollectAndCompare(collector{n}, strings.NewReader(want), "pharos_replication_rpo_seconds"); err != nil {
		t.Error(err)
	}
}

func TestExcludeWarnings(t *testing.T) {
	settings := func(targets int, lines string) *config.Settings {
		d := replication.Dataset{Name: "photos", Service: "shop", Deletes: true, Targets: make([]replication.Location, targets)}
		text, _ := json.Marshal(strings.Fields(lines))
		if err := json.Unmarshal(text, &d.Exclude); err != nil {
			t.Fatal(err)
		}
		return &config.Settings{Replication: replication.Config{Datasets: []replication.Dataset{d}}}
	}
	for _, c := range []struct {
		before, next      string
		targets, warnings int
	}{
		{"/videos/ *.tmp", "*.tmp", 2, 1},
		{"*.tmp", "*.tmp !keep.tmp", 2, 1},
		{"*.tmp", "*.tmp", 2, 0},
		{"*.tmp !keep.tmp", "*.tmp /videos/", 2, 0},
		{"", "*.tmp !keep.tmp", 2, 0},
		{"/videos/", "", 1, 0},
	} {
		if got := excludeWarnings(settings(c.targets, c.before), settings(c.targets, c.next)); len(got) != c.warnings {
			t.Errorf("%+v: found %v", c, got)
		}
	}
}

func TestDryRunAndRestartWarnOfExclude(t *testing.T) {
	t.Parallel()
	const want = "datasets.photos.exclude leaves out fewer files"
	var log lockedBuffer
	r := newRig(t)
	r.opt.Log = slog.New(slog.NewTextHandler(&log, nil))
	r.extra = fmt.Sprintf(`    needs: {datasets: [photos]}
stores:
  a: {dir: %s, site: city-a, shared: true}
  b: {dir: %s, site: city-b, shared: true}
  r: {dir: %s, site: remote, shared: true}
datasets:
  photos: {from: a/photos/, to: [b, r], exclude: [/videos/, /cache/]}
`, t.TempDir(), t.TempDir(), t.TempDir())
	r.writeConfig()
	r.edit("a1: {site: city-a}", "a1: {site: city-a, roles: [dns, probe, replicate]}")
	r.start()

	r.edit("/videos/, ", "")
	if diff, err := r.node.Diff(t.Context(), ""); err != nil || !strings.Contains(diff.Warnings.Error(), want) {
		t.Errorf("the dry run: found %v and the warnings %q, expected %q", err, diff.Warnings, want)
	}
	r.restart()
	r.restart() // without a change
	if count := strings.Count(log.String(), want); count != 1 {
		t.Errorf("found %q %d times, expected it once:\n%s", want, count, log.String())
	}
}
