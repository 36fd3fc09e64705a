package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/policy/words"
)

func hourOfChoice(h float64) time.Time {
	return time.Date(2020, 12, 17, 0, 0, 0, 0, time.UTC).Add(time.Duration(h * float64(time.Hour)))
}

// filesIn returns a copy with recovery points at some hours, the latest first.
func filesIn(store string, hours ...float64) pointCopy {
	c := pointCopy{method: pointMethod{}, dataset: "data", store: store}
	for i, h := range hours {
		p := backup.Point{
			Time: hourOfChoice(h), End: hourOfChoice(h),
			Serial: uint64(len(hours) - i),
		}
		c.points = append(c.points, p)
	}
	return c
}

// logIn returns a copy of a database whose log is complete to an hour, and has a gap from another hour unless that is 0.
func logIn(store string, complete, gap float64, bases ...float64) pointCopy {
	c := filesIn(store, bases...)
	c.method = (databaseMethod{})
	if complete > 0 {
		c.state.CompleteTo = hourOfChoice(complete)
	}
	if gap > 0 {
		c.state.LogEnds = []dblog.Mark{{Time: hourOfChoice(gap)}}
	}
	if gap > 0 && bases[0] > gap {
		c.state.Base = hourOfChoice(bases[0])
	}
	return c
}

func describeChoice(c Choice) string {
	text := c.Store + " " + c.Point.Format("15:04") + " " + c.Until.Format("15:04")
	if c.WholeLog {
		text += " and later"
	}
	return text + words.Prefix(": ", c.Warning)
}

func TestNewestChoice(t *testing.T) {
	const future = 1e6
	files, log := []pointCopy{filesIn("a", 9, 3), filesIn("b", 10, 2)}, []pointCopy{logIn("a", 20, 8, 12, 6, 3)}
	replaced := func(c pointCopy, hour float64) []pointCopy {
		c.state.Restored = hourOfChoice(hour)
		return []pointCopy{c}
	}
	for _, c := range []struct {
		copies []pointCopy
		at     float64
		want   string
	}{
		{files, 0, "b 10:00 10:00"},
		{files, 9.5, "a 09:00 09:00"},
		{files, 2.5, "b 02:00 02:00"},
		{files, 1, "in a, the first recovery point is of 2020-12-17 03:00:00: restore to that time or a later one; in b,"},
		{files, future, "in b, that time is in the future: restore to 2020-12-17 10:00:00 or earlier"},
		{log, 0, "a 12:00 20:00 and later"},
		{log, 7, "a 06:00 07:00"},
		{log, 1, "the first base backup ended at 2020-12-17 03:00:00"},
		{log, 9, "the log has a gap: restore to 2020-12-17 08:00:00 or earlier, or to 2020-12-17 12:00:00 or later"},
		{log, 21, "the log is not complete to that time: restore to 2020-12-17 20:00:00 or earlier"},
		{log, future, "in the future: restore to 2020-12-17 20:00:00 or earlier"},
		{append(log, logIn("b", 10, 0, 1)), 9, "b 01:00 09:00"},
		{append(log, logIn("b", 0, 0, 14)), 15, "a 12:00 15:00"},
		{replaced(log[0], 21), 0, "a 12:00 20:00 and later: the restore of 2020-12-17 21:00:00 has abandoned this state"},
		{replaced(log[0], 21), 15, "a 12:00 15:00"},
		{replaced(log[0], 19), 0, "a 12:00 20:00 and later"},
		{append(replaced(files[0], 11), files[1]), 0, "b 10:00 10:00: the restore of 2020-12-17 11:00:00"},
		{[]pointCopy{logIn("a", 0, 0, 3)}, 0, "a 03:00 03:00 and later: the log after the base backup of 2020-12-17 03:00:00 is not known"},
		{[]pointCopy{logIn("a", 0, 0, 3)}, 5, "a 03:00 05:00: the log after"},
		{[]pointCopy{logIn("a", 0, 0, 3)}, 2, "the first base backup ended at 2020-12-17 03:00:00"},
	} {
		var at time.Time
		if c.at > 0 {
			at = hourOfChoice(c.at)
		}
		choice, err := newestChoice(c.copies, at)
		got := describeChoice(choice)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || choice.Warning != "" && !strings.Contains(c.want, ": the ") {
			t.Errorf("at %v h: found %q, want %q", c.at, got, c.want)
		}
	}
}

func TestOutagesAreGaps(t *testing.T) {
	between := func(from, to float64) Range { return Range{hourOfChoice(from), hourOfChoice(to)} }
	var outages []dblog.Outage
	for _, r := range []Range{between(19, 21), between(9, 10), between(2, 2.5)} {
		outages = append(outages, dblog.Outage{From: r.From, To: r.To})
	}
	for at, refused := range map[float64]bool{9: false, 9.5: true, 10: false} {
		if err := checkTime([]Range{between(3, 8)}, outages, hourOfChoice(at)); refused != (err != nil) {
			t.Errorf("at %v h: found %v", at, err)
		}
	}
	got := withoutOutages([]Range{between(1, 2), between(3, 20)}, outages)
	if want := []Range{between(1, 2), between(3, 9), between(10, 19), between(21, 21)}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

func TestLogsGetOneTime(t *testing.T) {
	copies := [][]pointCopy{{logIn("a", 20, 0, 18, 3)}, {logIn("a", 15, 0, 4)}, {logIn("a", 22, 0, 21)}, {filesIn("a", 19, 2)}}
	var choices []Choice
	for i, name := range []string{"orders", "stock", "new", "uploads"} {
		copies[i][0].dataset = name
		c, _ := newestChoice(copies[i], time.Time{})
		choices = append(choices, c)
	}
	alignLogs(copies, choices)
	for i, want := range []string{
		"a 03:00 15:00: its log is complete to 2020-12-17 20:00:00, but that of stock ends earlier",
		"a 04:00 15:00",
		"a 21:00 22:00 and later: it can't be restored to the same time as stock",
		"a 19:00 19:00",
	} {
		if got := describeChoice(choices[i]); got != want {
			t.Errorf("found %q, want %q", got, want)
		}
	}
}

func TestOneTimeHidesNoGap(t *testing.T) {
	copies := [][]pointCopy{{logIn("a", 20, 8, 3)}, {logIn("a", 20, 0, 4)}}
	var choices []Choice
	for _, one := range copies {
		c, _ := newestChoice(one, time.Time{})
		choices = append(choices, c)
	}
	alignLogs(copies, choices)
	if c := choices[0]; !c.Behind || !strings.Contains(c.Warning, "the log has a gap") {
		t.Errorf("found %+v, expected the gap", c)
	}
	if _, err := newestChoice(copies[0], hourOfChoice(9)); err == nil || !strings.Contains(err.Error(), "the log has a gap: restore to") {
		t.Errorf("found %v, expected the gap", err)
	}
}

func TestLostLatestPointIsBehind(t *testing.T) {
	lost := DamagedPoint{Time: hourOfChoice(9), Shown: hourOfChoice(9), Cause: lostCause}
	for want, state := range map[string]PointState{
		"the recovery point 2020-12-17 09:00:00 is lost": {Damage: &Damage{Points: []DamagedPoint{lost}}},
		"the latest recovery point is lost":              {Lost: true, Stored: 2},
		"":                                               {Stored: 2}, // that backup has ended after the listing
	} {
		stored := filesIn("a", 3)
		stored.state.PointState = state
		if c, err := stored.choose(time.Time{}); err != nil || c.Warning != want || c.Behind != (want != "") {
			t.Errorf("found %+v and %v, expected %q", c, err, want)
		}
		if c, err := stored.choose(hourOfChoice(4)); err != nil || c.Behind {
			t.Errorf("an earlier time: found %+v and %v", c, err)
		}
	}
}

// While the latest recovery point is lost, no run verifies the others.
func TestLostPointIsNamedBeforeAVerification(t *testing.T) {
	stored := filesIn("a", 8, 3)
	stored.state.PointState = PointState{Lost: true, Stored: 4, Catalog: words.Each([]float64{9, 8, 6, 3}, hourOfChoice)}
	for at, want := range map[float64]string{
		9.5: "the recovery point 2020-12-17 09:00:00 is lost: restore to 2020-12-17 08:00:00",
		7:   "the recovery point 2020-12-17 06:00:00 is lost: restore to 2020-12-17 03:00:00",
	} {
		if _, err := stored.choose(hourOfChoice(at)); err == nil || err.Error() != want {
			t.Errorf("found %v, expected %q", err, want)
		}
	}
	if _, err := stored.choose(hourOfChoice(4)); err != nil {
		t.Errorf("a time before the loss: %v", err)
	}
}

func TestOlderStateOfAnotherStoreNamesTheLoss(t *testing.T) {
	lost, damaged := filesIn("a", 6), filesIn("a", 9, 6)
	lost.state.PointState = PointState{Lost: true, Stored: 2, Catalog: words.Each([]float64{9, 6}, hourOfChoice)}
	damaged.points[0].Damage = "a pack is missing"
	for _, c := range []struct {
		first pointCopy
		other float64
		want  string
	}{
		{lost, 1, "b 01:00 01:00: in a, the recovery point 2020-12-17 09:00:00 is lost: restore to 2020-12-17 06:00:00"},
		{damaged, 1, "b 01:00 01:00: in a, the recovery point 2020-12-17 09:00:00 is damaged (a pack is missing): " +
			"restore to 2020-12-17 06:00:00, or its other files with --to"},
		{lost, 7, "b 07:00 07:00: in a, the recovery point 2020-12-17 09:00:00 is lost: restore to 2020-12-17 06:00:00"},
		{lost, 9, "b 09:00 09:00"},
		{damaged, 9, "b 09:00 09:00"},
		{filesIn("a", 12), 1, "b 01:00 01:00"},
	} {
		found, err := newestChoice([]pointCopy{c.first, filesIn("b", c.other)}, hourOfChoice(9.5))
		if err != nil || describeChoice(found) != c.want {
			t.Errorf("found %q and %v, expected %q", describeChoice(found), err, c.want)
		}
	}
}

func TestDoubtfulLatestState(t *testing.T) {
	lost, damaged, unlisted, hidden := filesIn("a", 6), filesIn("a", 9, 6), filesIn("a", 6), filesIn("a", 6)
	lost.state.PointState = PointState{Lost: true, Stored: 2, Catalog: words.Each([]float64{9, 6}, hourOfChoice)}
	damaged.points[0].Damage = "a pack is missing"
	unlisted.unlisted, hidden.hidden = true, &Hidden{}
	openGap, endedGap := logIn("a", 8, 8, 3), logIn("a", 20, 8, 12, 3)
	for i, c := range []struct {
		copies []pointCopy
		want   string
	}{
		{[]pointCopy{lost, filesIn("b", 7)}, "in a, the recovery point 2020-12-17 09:00:00 is lost"},
		{[]pointCopy{damaged, filesIn("b", 7)}, "in a, the recovery point 2020-12-17 09:00:00 is damaged"},
		{[]pointCopy{unlisted}, "a newer one may be missed"},
		{[]pointCopy{hidden}, "a newer state may be missed"},
		{[]pointCopy{openGap}, "the changes after 2020-12-17 08:00:00 can't be restored"},
		{[]pointCopy{lost, filesIn("b", 9)}, ""},
		{[]pointCopy{damaged, filesIn("b", 10)}, ""},
		{[]pointCopy{endedGap}, ""},
		{[]pointCopy{openGap, logIn("b", 20, 0, 3)}, ""},
	} {
		found, err := newestChoice(c.copies, time.Time{})
		if err != nil || found.Doubtful != (c.want != "") || !strings.Contains(found.Warning, c.want) {
			t.Errorf("%d: found %+v and %v, expected the doubt %q", i, found, err, c.want)
		}
	}
}

func TestObstaclesOfDestination(t *testing.T) {
	withKeys := func(keys string) *dblog.Installation {
		return &dblog.Installation{Versions: []string{"10.11"}, TableKeys: keys, UsualOptions: true}
	}
	server := func(present string, versions ...string) *dblog.Installation {
		return &dblog.Installation{Title: "PostgreSQL", Versions: versions, Present: present}
	}
	for _, c := range []struct {
		at    Destination
		state Choice
		want  string
		vital bool
	}{
		{Destination{Free: 200, Key: "k", Owners: []string{"33:33"}}, Choice{Size: 100, Key: "k", Owners: "33:33"}, "", false},
		{Destination{Free: 50}, Choice{Size: 100}, "found 50 B free", true},
		{Destination{Free: 50, Compresses: true}, Choice{Size: 100}, "found 50 B free", false},
		{Destination{Free: 50}, Choice{Size: 100, Holes: 90}, "", false},
		{Destination{}, Choice{ServerNeeds: "innodb_page_size = 8192"}, "the dump needs a server with innodb_page_size = 8192", true},
		{Destination{Server: withKeys("")}, Choice{TableKeys: "/etc/keys"}, "needs the keys in /etc/keys", false},
		{Destination{Server: withKeys("/etc/keys")}, Choice{TableKeys: "/etc/keys"}, "", false},
		{Destination{Server: withKeys("")}, Choice{TableKeys: "/etc/keys", Dump: true}, "", false},
		{Destination{Server: withKeys("")}, Choice{TableKeys: "the plugin hashicorp_key_management"}, "", false},
		{Destination{Server: &dblog.Installation{Versions: []string{"10.11"}}}, Choice{TableKeys: "/etc/keys"}, "", false},
		{Destination{MountPoint: true}, Choice{}, "is a mount point", true},
		{Destination{KeyError: "missing"}, Choice{Key: "k"}, "can't read the recovery key", true},
		{Destination{Key: "other"}, Choice{Key: "k"}, "found the recovery key other", true},
		{Destination{Owners: []string{"33:33"}}, Choice{Owners: "0:0 33:33"}, "has files of 0:0 (", true},
		{Destination{Chown: true}, Choice{Owners: "0:0 33:33"}, "", false},
		{Destination{Owners: []string{"34:34"}, Mapped: MappedOwners{From: "33:33", To: "34:34"}}, Choice{Owners: "33:33"}, "", false},
		{Destination{Server: server("15", "15", "17")}, Choice{Version: "15"}, "", false},
		{Destination{Server: server("17", "15", "17")}, Choice{Version: "15"}, "PostgreSQL 17, expected 15", true},
		{Destination{Server: server("", "17")}, Choice{Version: "15"}, "PostgreSQL 17, expected 15", true},
		{Destination{Server: server("")}, Choice{}, "found no server", true},
	} {
		got := c.at.Obstacles(c.state)
		if c.want == "" && len(got) == 0 {
			continue
		}
		if len(got) != 1 || c.want == "" || !strings.Contains(got[0].Cause(), c.want) || got[0].Vital() != c.vital {
			t.Errorf("%+v for %+v: found %+v, want %q, vital: %t", c.at, c.state, got, c.want, c.vital)
		}
	}
}

func TestWarningsOfDestination(t *testing.T) {
	for _, c := range []struct {
		at    Destination
		state Choice
		want  string
	}{
		{Destination{}, Choice{Owners: "0:0"}, ""},
		{Destination{Chown: true}, Choice{}, ""},
		{Destination{User: 996, Mapped: MappedOwners{From: "997:997", To: "996:996"}}, Choice{Owners: "997:997"}, ""},
		{Destination{User: 996, Inspected: "/srv/a"}, Choice{Owners: "997:997"}, "run chown -hR 996 /srv/a"},
		{Destination{Chown: true, Mapped: Choice{Owners: "997:0"}.MapOwners("/srv/a")}, Choice{Owners: "997:0"}, "--from=997 NAME /srv/a"},
		{Destination{Server: &dblog.Installation{Linked: []string{"pg_wal"}}}, Choice{Version: "15"}, "pg_wal become folders"},
		{Destination{Server: &dblog.Installation{}}, Choice{TableKeys: "/etc/keys", Dump: true}, "without the encryption at rest"},
		{Destination{Server: &dblog.Installation{}}, Choice{TableKeys: "/etc/keys"}, "needs the keys in /etc/keys"},
		{Destination{Server: &dblog.Installation{}}, Choice{TableKeys: "the plugin aws"}, "needs the keys in the plugin aws"},
		{Destination{Server: &dblog.Installation{TableKeys: "/etc/keys"}}, Choice{TableKeys: "/etc/keys"}, ""},
	} {
		if got := strings.Join(c.at.Warnings(c.state), "; "); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v for %+v: found %q, want %q", c.at, c.state, got, c.want)
		}
	}
}

func TestInspectDestination(t *testing.T) {
	d := Dataset{Points: &Points{KeyFile: "/missing"}}
	if got := d.InspectDestination(t.TempDir() + "/not/yet"); got.Free == 0 || got.Unwritable != "" || got.MountPoint || got.KeyError == "" {
		t.Errorf("found %+v, want only a missing key", got)
	}
	if !d.InspectDestination("/proc").MountPoint || !d.InspectDestination("/dev/null").Device {
		t.Error("expected a mount point and a device")
	}
}

func TestTargetsForPlace(t *testing.T) {
	d := Dataset{
		Targets: []Location{{Name: "disk", Dir: "/backup", Site: "a"}, {Name: "vault"}},
		Points:  &Points{Places: []RestorePlace{{Node: "a1", Site: "a"}, {Node: "r1", Site: "r"}}},
	}
	for site, first := range map[string]string{"a": "disk", "r": "vault", "none": "disk"} {
		if got := d.targetsFor(site); got[0].Name != first {
			t.Errorf("%s: found the first target %s, expected %s", site, got[0].Name, first)
		}
	}
}

// TestSpaceForLog has a base backup of 1,000 bytes a day, and 65,536 bytes of log between them.
func TestSpaceForLog(t *testing.T) {
	day := func(n float64) time.Time { return time.Unix(int64(n*86400), 0) }
	s := pointCopy{points: make([]backup.Point, 2)}
	for i := range s.points {
		s.points[i].Time, s.points[i].End, s.points[i].Position = day(float64(2-i)), day(float64(2-i)), fmt.Sprintf("s/%016X", (2-i)<<16)
	}
	s.state.CompleteTo, s.state.LogPosition = day(3), fmt.Sprintf("s/%016X", 3<<16)
	for _, c := range []struct {
		base  int
		until time.Time
		want  int64
	}{{0, day(3), 1000 + 65536}, {1, day(1.5), 1000 + 32768}, {0, day(2), 1100}} {
		if _, wanted := (Choice{Size: 1000, Log: s.logSize(c.base, c.until)}).space(true); wanted != c.want {
			t.Errorf("%+v: found %d bytes", c, wanted)
		}
	}
}
