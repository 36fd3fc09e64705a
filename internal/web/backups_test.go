package web

import (
	"context"
	"errors"
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// stored is a node with backups.
type stored struct {
	*fixed
	settings map[string]Dataset
	read     func(ctx context.Context, store string) (replication.Restorable, error)
	reads    atomic.Int64
	method   string
	started  []plan.Request
}

func (s *stored) Dataset(name string) Dataset { return s.settings[name] }

func (s *stored) Restorable(ctx context.Context, _, store string) (replication.Restorable, error) {
	s.reads.Add(1)
	return s.read(ctx, store)
}

func (s *stored) DryRunPlan(_ context.Context, q plan.Request) (plan.GroupForecast, error) {
	return single(plan.Forecast{Request: q, Method: s.method}), nil
}

func (s *stored) StartPlan(_ context.Context, q plan.Request) (plan.GroupRun, error) {
	s.started = append(s.started, q)
	return plan.GroupRun{}, nil
}

func withBackups() *stored {
	s := &stored{fixed: node(nil), settings: map[string]Dataset{}}
	s.status.Node.Name = "edge-a"
	return s
}

func (s *stored) add(name, store string, d Dataset) *replication.Status {
	s.settings[name] = d
	s.datasets = append(s.datasets, replication.Status{
		Dataset: name, Target: store, Keys: []replication.KeyHolder{{Node: "edge-a"}},
		Condition: replication.InSync, CompleteTo: noon.Add(-time.Minute),
	})
	return &s.datasets[len(s.datasets)-1]
}

// running returns a dashboard whose Run lasts until the test ends.
func running(t *testing.T, b Backend) *Dashboard {
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	go func() { _ = d.Run(t.Context()) }()
	return d
}

// part returns the text of a page beside the overview.
func part(t *testing.T, d *Dashboard, build func(*http.Request, *state, *partData) error, role api.Role, dataset, query string) string {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, "/?"+query, nil)
	r.SetPathValue("dataset", dataset)
	var page strings.Builder
	p := &partData{query: r.URL.Query()}
	s, _ := readState(t.Context(), d.backend, role)
	if err := errors.Join(build(r, s, p), templates.ExecuteTemplate(&page, p.template, p)); err != nil {
		t.Fatal(err)
	}
	return html.UnescapeString(page.String())
}

// wantInPage checks that a page has some texts, and lacks those that begin with "!".
func wantInPage(t *testing.T, page string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if absent, negated := strings.CutPrefix(text, "!"); strings.Contains(page, absent) == negated {
			t.Errorf("expected %q in %s", text, page[strings.Index(page, "<main"):])
		}
	}
}

func hour(n float64) time.Time { return noon.Add(time.Duration(n * float64(time.Hour))) }

// points returns recovery points with consecutive serials at some hours after noon, the latest first.
func points(hours ...float64) []backup.Point {
	list := make([]backup.Point, len(hours))
	for i, h := range hours {
		list[i] = backup.Point{Time: hour(h), End: hour(h), Size: int64(1000 * (len(hours) - i))}
		list[i].Serial = uint64(len(hours) - i)
	}
	return list
}

func span(from, to float64) replication.Range {
	return replication.Range{From: hour(from), To: hour(to)}
}

func TestGaps(t *testing.T) {
	type ranges = []replication.Range
	trimmed, thinned := points(-2, -6, -10), points(-1, -2, -9)
	trimmed[0].LogFrom, trimmed[2].CompleteAt, thinned[0].Serial, thinned[1].Serial = hour(-6), "0/1", 9, 8
	for name, c := range map[string]struct {
		found    replication.Restorable
		database bool
		goal     time.Duration
		want     ranges
	}{
		"complete log":      {replication.Restorable{Points: points(-2, -10), Ranges: ranges{span(-10, 0)}}, true, 0, nil},
		"interrupted log":   {replication.Restorable{Points: points(-4, -10), Ranges: ranges{span(-10, -6), span(-4, 0)}}, true, 0, ranges{span(-6, -4)}},
		"stopped log":       {replication.Restorable{Points: points(-10), Ranges: ranges{span(-10, -1)}}, true, 0, ranges{span(-1, 0)}},
		"no log":            {replication.Restorable{Points: points(-2, -10)}, true, 0, ranges{span(-10, 0)}},
		"expired log":       {replication.Restorable{Points: trimmed, Ranges: ranges{span(-10, -10), span(-6, 0)}}, true, 0, nil},
		"missed runs":       {replication.Restorable{Points: points(-3, -4, -9)}, false, 2 * time.Hour, ranges{span(-9, -4), span(-3, 0)}},
		"expired points":    {replication.Restorable{Points: thinned}, false, 2 * time.Hour, nil},
		"files without RPO": {replication.Restorable{Points: points(-3, -9)}, false, 0, nil},
	} {
		if diff := cmp.Diff(c.want, newListing(c.found, noon).gaps(c.database, c.goal)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestTimelineOfADatabase(t *testing.T) {
	found := replication.Restorable{Points: points(-3.99, -4, -10), Ranges: []replication.Range{span(-10, -6), span(-4, 0)}}
	found.Points[1].Suspect = &backup.Change{Bytes: 1, OfBytes: 2}
	l := newListing(found, noon)
	shapes := func(all []shapeData) []string {
		return words.Each(all, func(s shapeData) string { return fmt.Sprintf("%s %g+%g", s.Class, s.X, s.Width) })
	}
	for period, want := range map[time.Duration][]string{
		0:             {"range 0+40", "range 60+40", "gap 40+20", " 0+0", "critical 60+0"}, // a good point does not hide a suspect point
		5 * time.Hour: {"range 20+80", "gap 0+20", "critical 20+0"},
	} {
		line := l.timeline(l.gaps(true, 0), period)
		if diff := cmp.Diff(want, shapes(append(line.Bars, line.Marks...))); diff != "" {
			t.Errorf("period of %s (-want +got):\n%s", period, diff)
		}
	}
	if line := l.timeline(nil, 0); line.Sizes != "M0 13.3h0L60 0.0h0" || line.Largest != words.Bytes(3000) {
		t.Errorf("found the sizes %s up to %s", line.Sizes, line.Largest)
	}
}

func TestPageOfADatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(noon))
		b := withBackups()
		b.add("orders", "vault", Dataset{Database: "shopdb", Places: []string{"edge-a"}, Drills: []string{"rebuild"}})
		b.read = func(context.Context, string) (replication.Restorable, error) {
			found := replication.Restorable{Points: points(-4, -10), Ranges: []replication.Range{span(-10, -6), span(-4, 0)}}
			found.Points[0].Suspect = &backup.Change{Bytes: 1, OfBytes: 2}
			return found, nil
		}
		failed := plan.Run{ID: "rebuild-1", Plan: "rebuild", Datasets: []string{"orders"}, State: plan.DrillFailed, Problem: "no space"}
		failed.Drill = &plan.DrillRecord{Result: plan.DrillFailed, Decided: hour(-2)}
		b.plans.Drills = []plan.Run{failed}
		d := running(t, b)
		page := func(role api.Role) string { return part(t, d, d.datasetPage, role, "orders", "") }
		wantInPage(t, page(api.Read), "Waiting for the store", "data-pending", "!0 recovery points")
		synctest.Wait()
		wantInPage(t, page(api.Read), "database shopdb in vault", "Restorable to any time from 2026-12-17 08:00:00 to 2026-12-17 12:00:00 UTC",
			"Gap of 2h from 2026-12-17 06:00:00 to 2026-12-17 08:00:00 UTC", "2026-12-17 08:00:00 UTC is suspect", "failed 2h ago", "rebuild-1: no space",
			"!data-pending", "!/run", "!/dry-run", "!/drill")
		wantInPage(t, page(api.Operate), `action="/drill"`, "/dry-run?at=2026-12-17+08%3A00%3A00&dataset=orders", "!/run")
		wantInPage(t, page(api.Approve), `action="/run"`)
		b.plans.Drills[0].Datasets = nil // the dataset was added later
		wantInPage(t, page(api.Read), "!failed 2h ago")
	})
}

// A store that hangs delays neither a page nor another store, and viewers cause no further reads.
func TestStoresAreReadWithinLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(noon))
		b := withBackups()
		for i := range 300 {
			b.add(fmt.Sprintf("files-%03d", i), []string{"hanging", "vault"}[i%2], Dataset{})
		}
		hours := make([]float64, 5000)
		for i := range hours {
			hours[i] = -float64(i)
		}
		var broken error
		b.read = func(ctx context.Context, store string) (replication.Restorable, error) {
			if store == "hanging" {
				<-ctx.Done()
				return replication.Restorable{}, ctx.Err()
			}
			return replication.Restorable{Points: points(hours...)}, broken
		}
		d := running(t, b)
		view := func(query string, reads int64) (page string) {
			t.Helper()
			for range 3 {
				page = part(t, d, d.backupsPage, api.Read, "", query)
				synctest.Wait()
			}
			if n := b.reads.Swap(0); n != reads {
				t.Errorf("%q: found %d reads, expected %d", query, n, reads)
			}
			return page
		}
		page := view("", 12+1)
		wantInPage(t, page, "Page 1 of 12", "5000 recovery points", "Waiting for the store", "!files-025")
		if n := strings.Count(page, `<svg x=`); n > 12*(columns+1) {
			t.Errorf("found %d marks for 12 timelines", n)
		}
		b.datasets[1].Stored++
		view("", 1)

		time.Sleep(readTimeout + time.Second) // the other requests for that store have no viewer now
		broken = errors.New("access denied")
		wantInPage(t, view("filter=files-000", 0), "The recovery points can't be listed", "deadline exceeded", "!read at")
		wantInPage(t, view("filter=files-001", 1), "access denied", "5000 recovery points, read at 12:00 UTC")
	})
}

func TestNodeWithoutKeyReadsNoStore(t *testing.T) {
	b := withBackups()
	b.add("files", "vault", Dataset{}).Keys = []replication.KeyHolder{{Node: "edge-b"}}
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	wantInPage(t, part(t, d, d.backupsPage, api.Read, "", ""), "Open this page on edge-b.", "1m ago", "!data-pending")
	if len(d.catalog.queue) > 0 {
		t.Error("a read was requested")
	}
}

func TestMachinesAndZones(t *testing.T) {
	b := withBackups()
	b.add("files", "vault", Dataset{})
	b.add("vms.web-1", "vault", Dataset{Machine: "web-1", Places: []string{"edge-r"}}).Machine = replication.MachineState{Host: "edge-a", Consistency: backup.CrashConsistent}
	b.add("vms.web-2", "vault", Dataset{Machine: "web-2"}).State = replication.State{Condition: replication.Failing, Reason: "no such pool"}
	b.status.Zones = []api.Zone{
		{Name: "a.example.", Source: "file", Serial: 2026121701, Records: 12, Loaded: hour(-1)},
		{Name: "b.example.", Source: "none", Problem: "b.zone:3: no address"},
	}
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	machines, zones := part(t, d, d.machinesPage, api.Read, "", ""), part(t, d, zonesPage, api.Read, "", "")
	wantInPage(t, machines, `href="/backups/vms.web-1?store=vault">web-1`, "last found on edge-a", `"warning">crash consistent`, "edge-r",
		"none known · failed", "no such pool", "unknown", "no place", "!dataset files")
	wantInPage(t, zones, "2026121701", "loaded at 11:00 UTC", `"critical">none: queries get SERVFAIL`, "b.zone:3: no address")
	if strings.Index(machines, "web-2") > strings.Index(machines, "web-1") || strings.Index(zones, "b.example") > strings.Index(zones, "a.example") {
		t.Error("the rows with problems are not the first")
	}
	wantInPage(t, part(t, d, zonesPage, api.Read, "", "filter=A.EX&page=7"), "a.example", "!b.example")
}

func TestRestoreStartsOnlyAsItWasShown(t *testing.T) {
	b := withBackups()
	b.add("files", "vault", Dataset{Places: []string{"edge-a"}})
	b.method = "This replaces /srv/files on edge-a."
	d, seen := New(b, slog.New(slog.DiscardHandler), nil, nil), api.EffectDigest(policy.Preview{})+" "+b.method
	start := func(dataset, at, effect string) error {
		_, err := d.startRun(t.Context(), api.Caller{Role: api.Approve}, url.Values{paramDataset: {dataset}, paramAt: {at}, paramEffect: {effect}, paramReason: {"INC-1"}})
		return err
	}
	for _, c := range [][3]string{
		{"files", "", seen},
		{"files", "yesterday", seen},
		{"files", "0001-01-01 00:00", seen},
		{"", "latest", seen},
		{"x; reboot", "latest", seen},
		{"files", "latest", strings.Replace(seen, "edge-a", "edge-b", 1)},
	} {
		if err := start(c[0], c[1], c[2]); err == nil {
			t.Errorf("%q was accepted", c)
		}
	}
	want := []plan.Request{{Dataset: "files", Kind: plan.Failover, Reason: "INC-1", At: noon}}
	if err := start("files", "2026-12-17T13:00:00+01:00", seen); err != nil || !cmp.Equal(want, b.started) {
		t.Errorf("found %v, %+v", err, b.started)
	}
}

func TestHistoryOf30Days(t *testing.T) {
	b := withBackups()
	b.add("files", "vault", Dataset{})
	const key = "copy/files/vault"
	var saved []byte
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	for _, sample := range [][2]float64{{-5, 10}, {-4.9, 60}, {-4.1, 10}, {-4, 10}, {-3.5, unknown}} {
		d.hours.add(hour(sample[0]), map[string]float64{key: sample[1]})
	}
	d.hours.add(hour(-3), map[string]float64{}) // the series pauses
	d.hours.saveTo(func(hours []byte) { saved = hours })
	d = New(b, slog.New(slog.DiscardHandler), nil, nil)
	d.KeepHours(saved, nil)
	d.hours.add(noon, map[string]float64{key: 30})
	if got := fmt.Sprint(d.hours.copy()[key]); got != "[60 NaN NaN NaN NaN 30]" {
		t.Errorf("found %s", got)
	}
	wantInPage(t, part(t, d, d.historyPage, api.Read, "", ""), "up to 1m in 30 days", `d="M714 1.8h.5M719 10.9h.5"`)
	for h := range 2 * historyHours {
		d.hours.add(hour(float64(h)), map[string]float64{"link/dwdm": 1})
	}
	if all := d.hours.copy(); len(all) != 1 || len(all["link/dwdm"]) != historyHours {
		t.Errorf("after 60 days: found %d series, and %d values", len(all), len(all["link/dwdm"]))
	}
}

func TestHoursAreSavedEachHourAndAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, saves := New(node(nil), slog.New(slog.DiscardHandler), nil, nil), 0
		d.KeepHours(nil, func([]byte) { saves++ })
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // the clock of the node stays in one hour
		defer cancel()
		if err := d.Run(ctx); err != nil || saves != 2 {
			t.Errorf("found %v and %d saves, expected 2", err, saves)
		}
	})
}

func TestRestoreAcceptsTheTimesOfTheCommandLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(noon))
		for text, want := range map[string]time.Time{
			"2 hours ago": hour(-2), "11:30": hour(-0.5), "14:00": hour(-22), "2026-12-17": hour(-12), "11:30:00 UTC": hour(-0.5), "12:30+01:00": hour(-0.5),
		} {
			if q, err := restoreRequest(url.Values{paramAt: {text}}, api.Caller{}); err != nil || !q.At.Equal(want) {
				t.Errorf("%q: found %v (%v), expected %v", text, q.At, err, want)
			}
		}
	})
}

func TestEmptyPagesHaveNoLink(t *testing.T) {
	b := withBackups()
	links := func(path string) string {
		s, _ := readState(t.Context(), b, api.Read)
		return words.Join(words.Each(pages(b, s, path), func(o optionData) string { return o.Text }), " ")
	}
	expect := func(path, want string) {
		t.Helper()
		if got := links(path); got != want {
			t.Errorf("%s: found the links %q, expected %q", path, got, want)
		}
	}
	expect("/", "Overview History")
	expect("/machines", "Overview Machines History")
	b.add("files", "vault", Dataset{})
	expect("/", "Overview Backups History")
	b.add("vms", "vault", Dataset{Machine: "web-1"})
	b.status.Zones = []api.Zone{{Name: "shop.example."}}
	expect("/", "Overview Backups Machines Zones History")
}
