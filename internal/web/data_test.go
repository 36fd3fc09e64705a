package web

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe/link"
	"github.com/scloudstack/pharos/replication"
)

// withData returns a node with a database and a dataset, which are copied from city-a to city-b.
func withData() *fixed {
	b := node(services(1))
	b.status.Databases = []lag.Status{{Database: "shopdb", RPO: 5 * time.Second, Members: []lag.Member{
		{Site: "city-a", Role: "primary"}, {Site: "city-b", Role: "replica", Received: new(time.Second), CompleteTo: noon.Add(-2 * time.Second)},
	}}}
	b.datasets = []replication.Status{{Dataset: "photos", Source: "nas-a", Target: "nas-b", Goal: 5 * time.Minute, CompleteTo: noon.Add(-30 * time.Second)}}
	return b
}

func TestVerdictStatesTheDataLoss(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fixed)
		want   string
	}{
		"healthy": {func(*fixed) {}, "1.0s of shopdb at city-b, 30s of photos at nas-b"},
		"pair in sync": {func(b *fixed) {
			b.status.Failovers = []failover.Overview{{Database: "shopdb", Primary: "city-a", Pair: []policy.SiteID{"city-a", "city-b"}, InSync: noon}}
		}, "none of shopdb at city-b, 30s of photos at nas-b"},
		"pair in sync before this node was frozen": {func(b *fixed) {
			b.status.Failovers = []failover.Overview{{Database: "shopdb", Primary: "city-a", Pair: []policy.SiteID{"city-a", "city-b"}, InSync: noon.Add(-17 * time.Second)}}
		}, "1.0s of shopdb at city-b, 30s of photos at nas-b"},
		"source lost":  {func(b *fixed) { b.status.Summary.Sites[0].State = summary.Unreachable }, "changes of shopdb after 11:59:58 UTC, changes of photos after 11:59:30 UTC"},
		"target lost":  {func(b *fixed) { b.status.Summary.Sites[1].State = summary.SiteLost }, "shopdb has no copy at a site in service, photos has no copy at a site in service"},
		"never copied": {func(b *fixed) { b.datasets[0].CompleteTo = time.Time{} }, "1.0s of shopdb at city-b, unknown for photos"},
		"older copy is left": {func(b *fixed) {
			b.status.Summary.Sites[1].State, b.status.Databases = summary.Unreachable, nil
			b.datasets = append(b.datasets, replication.Status{Dataset: "photos", Target: "cloud", CompleteTo: noon.Add(-time.Hour)})
		}, "1h of photos at cloud"},
		"many": {func(b *fixed) {
			b.datasets = append(b.datasets, replication.Status{Dataset: "mail"}, replication.Status{Dataset: "vms"})
		}, "unknown for mail, unknown for vms, 1.0s of shopdb at city-b, and 1 more"},
	} {
		b := withData()
		c.change(b)
		s, _ := readState(t.Context(), b, api.Read)
		if got := strings.Join(words.Each(s.losses(), func(l lossData) string { return strings.TrimSpace(l.Before + " " + l.Name + " " + l.After) }), ", "); got != c.want {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}

func TestMapShowsPrimariesAndDirections(t *testing.T) {
	b := withData()
	wantInElement(t, b, "sites", ">shopdb primary<", ">shopdb replica<", ">photos → city-b<", "marker-end")
	b.datasets[0].Source, b.datasets[0].Target = "nas-b", "nas-a"
	b.status.Databases[0].Members[0].Reason = "unreachable"
	wantInElement(t, b, "sites", ">shopdb was primary<", ">photos → city-a<", "marker-start")
	for i := range 20 {
		b.datasets = append(b.datasets, replication.Status{Dataset: fmt.Sprint("vm", i), Source: "nas-a", Target: "cloud"})
	}
	wantInElement(t, b, "sites", ">20 datasets → cloud<", "vm19")
}

// Only a number is compared with a limit: "down of 2 ms" and "unknown of 5s" are no sentences.
func TestStatesAreSentences(t *testing.T) {
	l := api.LinkStatus{}
	l.State, l.Budget.RTT = link.Down, 2*time.Millisecond
	for want, m := range map[string]meterData{
		"The link is down. Its budget is 2 ms.": linkMeter(l),
		"The lag is unknown. The goal is 5s.":   recoveryPoint(dataCopy{goal: 5 * time.Second, note: "The lag is unknown."}),
	} {
		if m.Limit != "" || m.Note != want {
			t.Errorf("found %+v, want %q", m, want)
		}
	}
}
