package replication

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
)

// TestFormerPrimaryNeedsReason has the log of the member b since an hour.
func TestFormerPrimaryNeedsReason(t *testing.T) {
	now := time.Now()
	db := Database{Logins: []database.Login{{Address: "a"}, {Address: "b"}}, Sites: []string{"city", "remote"}}
	for name, c := range map[string]struct {
		site  string
		ago   time.Duration
		heirs []string
		want  bool
	}{
		"it has only returned":      {site: "remote", ago: time.Minute},
		"it was promoted before b":  {site: "city", ago: 2 * time.Hour},
		"a run has opened it again": {site: "city", ago: time.Minute, want: true},
		"it was a replica":          {heirs: []string{"a"}, want: true},
	} {
		promoted := func(context.Context, string) (string, time.Time) { return c.site, now.Add(-c.ago) }
		d := Dataset{Targets: []Location{{}}, trust: &trust{cluster: Cluster{Promoted: promoted}}}
		j := logCopy{job: newJob(Config{}, d, d.Targets[0], slog.New(slog.DiscardHandler)), method: databaseMethod{db: db}}
		j.state.LogSource = LogSource{"b", now.Add(-time.Hour), c.heirs}
		if got := j.mayReturn(t.Context(), "a"); got != c.want {
			t.Errorf("%s: found %t, want %t", name, got, c.want)
		}
	}
}
