package policy

import (
	"testing"
	"time"
)

func TestLossCovers(t *testing.T) {
	failed := time.Date(2026, 3, 1, 3, 12, 8, 0, time.UTC)
	lost := func(d time.Duration) Loss { return LossBetween("orders", failed.Add(-d), failed, time.Minute) }
	works := func(site SiteID) Loss {
		return Loss{Object: "orders", Condition: LossPrimaryWorks, Sites: []SiteID{site}}
	}
	for _, tt := range []struct {
		name             string
		confirmed, later Loss
		want             bool
	}{
		{"the same", lost(2 * time.Second), lost(2 * time.Second), true},
		{"smaller", lost(2 * time.Second), lost(time.Second), true},
		{"larger, but shown the same", lost(1910 * time.Millisecond), lost(1990 * time.Millisecond), true},
		{"larger", lost(2 * time.Second), lost(2001 * time.Millisecond), false},
		{"as long, but of an earlier time", lost(time.Second), LossBetween("orders", failed.Add(-time.Hour), failed.Add(time.Second-time.Hour), 0), false},
		{"another object", lost(2 * time.Second), LossBetween("stock", failed, failed, 0), false},
		{"no longer known", lost(2 * time.Second), Loss{Object: "orders", Condition: LossNoPrimary, Since: failed}, false},
		{"none any more", works("city-a"), Loss{Object: "orders", Condition: LossIsPrimary, Known: true}, true},
		{"the primary has failed since", works("city-a"), lost(time.Second), false},
		{"another lag", works("city-a").Behind(failed, 0, time.Minute), works("city-a").Behind(failed, time.Second, time.Minute), true},
		{"the lag misses the RPO", works("city-a").Behind(failed, 0, time.Minute), works("city-a").Behind(failed, time.Hour, time.Minute), false},
		{"another primary", works("city-a"), works("city-b"), false},
	} {
		if got := tt.confirmed.Covers(tt.later); got != tt.want {
			t.Errorf("%s: found %t, expected %t", tt.name, got, tt.want)
		}
	}
}
