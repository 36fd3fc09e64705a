package replication

import (
	"context"
	"errors"
	"log/slog"
	"slices"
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

func TestFormerPrimaryIsAccepted(t *testing.T) {
	a, b := database.Observed{Name: "a", Primary: true}, database.Observed{Name: "b", Primary: true}
	for name, c := range map[string]struct {
		members []database.Observed
		blocked bool
		damage  *Damage
		want    []string
	}{
		"it is the only primary":    {members: []database.Observed{a}, blocked: true, want: []string{"a"}},
		"no alarm has named it":     {members: []database.Observed{a}},
		"its successor is back":     {members: []database.Observed{a, b}, blocked: true},
		"it is fenced":              {members: []database.Observed{{Name: "a"}}, blocked: true},
		"the order is about damage": {members: []database.Observed{a}, blocked: true, damage: &Damage{}},
	} {
		d := Dataset{Targets: []Location{{}}, trust: &trust{}}
		j := logCopy{job: newJob(Config{}, d, d.Targets[0], slog.New(slog.DiscardHandler))}
		j.state.LogBlocked, j.state.Damage = c.blocked, c.damage
		j.acceptFormer(t.Context(), c.members)
		if got := j.state.LogSource.Heirs; !slices.Equal(got, c.want) {
			t.Errorf("%s: found the heirs %q, want %q", name, got, c.want)
		}
	}
}

// TestReplacedPrimaryIsRefused has an owner that reaches only the member a, and the order of a restore to b an hour ago.
func TestReplacedPrimaryIsRefused(t *testing.T) {
	ago := func(hours time.Duration) time.Time { return time.Now().Add(-hours * time.Hour) }
	db := Database{Logins: []database.Login{{Address: "a"}, {Address: "b"}}, Sites: []string{"city", "remote"}}
	for name, c := range map[string]struct {
		source   LogSource
		promoted time.Time // a
		want     error
	}{
		"the owner is cut off":       {LogSource{Member: "a", Since: ago(3)}, ago(2), errReplaced},
		"a run has opened a again":   {LogSource{Member: "a", Since: ago(3)}, ago(0), nil},
		"an operator has accepted a": {LogSource{Member: "a", Since: ago(0)}, ago(2), nil},
		"the log of b decides":       {LogSource{Member: "b", Since: ago(2)}, ago(3), nil},
	} {
		promoted := func(context.Context, string) (string, time.Time) { return "city", c.promoted }
		d := Dataset{Targets: []Location{{}}, trust: &trust{cluster: Cluster{Promoted: promoted}}}
		j := logCopy{job: newJob(Config{}, d, d.Targets[0], slog.New(slog.DiscardHandler)), method: databaseMethod{db: db}}
		j.state.LogSource, j.orders = c.source, Orders{Restored: ago(1), RestoredTo: "remote"}
		_, err := j.primary(t.Context(), []database.Observed{{Name: "a", Primary: true}, {Name: "b", Err: context.DeadlineExceeded}})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: found %v, want %v", name, err, c.want)
		}
	}
}

func TestBaseBackupOfBranchNeedsNoOrder(t *testing.T) {
	installed := time.Now()
	before, after := installed.Add(-time.Hour), installed.Add(time.Second)
	for name, c := range map[string]struct {
		member           string
		branch, unstored time.Time
		condition        Condition
		want             bool
	}{
		"it runs":            {"b", after, after, Copying, true},
		"it is stored":       {"b", after, time.Time{}, InSync, true},
		"it has failed":      {"b", after, after, Failing, false},
		"an earlier restore": {"b", before, time.Time{}, InSync, false},
		"the former source":  {"a", after, time.Time{}, InSync, false},
	} {
		s := State{Condition: c.condition}
		s.LogSource.Member, s.Branches, s.Restored = c.member, []time.Time{c.branch}, c.unstored
		if got := s.followsRestore("b", installed); got != c.want {
			t.Errorf("%s: found %t, want %t", name, got, c.want)
		}
	}
}
