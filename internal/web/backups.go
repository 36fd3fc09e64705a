package web

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// datasetStore is a dataset with recovery points in one store.
type datasetStore struct {
	replication.Status
	settings Dataset
}

func (b datasetStore) url() string {
	return datasetURL(b.Dataset) + "?store=" + url.QueryEscape(b.Target)
}

func datasetURL(name string) string { return "/backups/" + url.PathEscape(name) }

// text returns the source and the store.
func (b datasetStore) text() string {
	return cmp.Or(words.Prefix("database ", b.settings.Database), words.Prefix("machine ", b.settings.Machine), "files") + " in " + b.Target
}

func (b datasetStore) filtered() string { return b.Dataset + " " + b.text() }

// backups returns all backups, those with problems first.
func backups(b BackupBackend, s *state) (all []datasetStore) {
	for _, status := range s.datasets {
		if status.Keys != nil {
			all = append(all, datasetStore{status, b.Dataset(status.Dataset)})
		}
	}
	return troubledFirst(all, func(b datasetStore) bool { return s.latestBackup(b).Level != "" })
}

// latestBackup returns the age of the latest backup and the condition of its job, as its owner has reported them.
func (s *state) latestBackup(b datasetStore) tableCell {
	c := tableCell{Text: s.since(b.CompleteTo) + " ago", Note: b.Reason}
	switch _, known := b.RPO(s.now()); {
	case !known:
		c.Text, c.Level = "none known", policy.Warning
	case b.Missed(s.now()):
		c.Text, c.Level = c.Text+", RPO of "+words.Duration(b.Goal)+" missed", policy.Critical
	case b.Condition != replication.InSync && b.Condition != replication.Copying:
		c.Level = policy.Warning
	}
	c.Text += " · " + string(b.Condition)
	return c
}

// backupData is a backup with the content of its store.
type backupData struct {
	listing
	Name, Text, URL string
	Latest, Drill   tableCell
	Pending         bool          // the page asks again
	Notice, Error   string        // why the timeline is missing or old
	Summary         string        // "" unless the store was read
	Gaps, Suspects  []string      // the latest first
	Timeline        *timelineData // nil without recovery points
}

// describeBackup returns a backup with the cached content of its store.
func (d *Dashboard) describeBackup(s *state, b datasetStore, period time.Duration) backupData {
	v := backupData{Name: b.Dataset, Text: b.text(), URL: b.url(), Latest: s.latestBackup(b), Drill: s.datasetDrill(b)}
	if holders := words.Each(b.Keys, func(k replication.KeyHolder) string { return k.Node }); !slices.Contains(holders, s.Node.Name) {
		v.Notice = "This node can't read backups: that needs the role replicate and the recovery key. " + cmp.Or(words.Prefix("Open this page on ", words.Or(holders)), "No node has reported that key") + "."
		return v
	}
	v.listing = d.catalog.get(b.Status)
	v.Pending = v.pending
	if v.err != nil {
		v.Notice, v.Error = "The recovery points can't be listed.", v.err.Error()
	}
	if !v.read.IsZero() {
		v.Summary = words.Count(len(v.points), "recovery point") + ", read at " + s.clock(v.read)
	}
	if len(v.points) == 0 {
		return v
	}
	gaps := v.gaps(b.settings.Database != "", b.Goal)
	for _, r := range slices.Backward(gaps) {
		v.Gaps = append(v.Gaps, fmt.Sprintf("Gap of %s from %s", words.Duration(r.To.Sub(r.From)), rangeText(r)))
	}
	for _, p := range v.points {
		if p.level == policy.Critical {
			v.Suspects = append(v.Suspects, backup.FormatTime(p.shown)+" UTC is "+p.state)
		}
	}
	v.Timeline, v.Summary = v.timeline(gaps, period), v.Summary+" · latest size "+words.Bytes(float64(v.points[0].size))
	return v
}

// backupsPage returns the timelines of the backups on one page. Only their stores are read.
func (d *Dashboard) backupsPage(_ *http.Request, s *state, p *partData) error {
	p.template, p.Title = "backups", "Backups"
	p.Data = words.Each(p.paginate(backups(d.backend, s), datasetStore.filtered), func(b datasetStore) backupData { return d.describeBackup(s, b, 0) })
	return nil
}

// datasetData is the page of a dataset in one store.
type datasetData struct {
	backupData
	Dataset
	At            string   // the time in the form: from a click on a timeline, or "latest"
	Days          int      // of the timeline; 0 for all
	Ranges        []string // the latest first
	Points        tableData
	Form, Button  string    // the address and the label of a restore; "" if the role or the dataset permits none
	Restore, Open *plan.Run // the last restore, and a drill that has not ended; nil if there is none
	MayDrill      bool
}

// datasetPage returns a dataset with the content of a store, by default the first.
func (d *Dashboard) datasetPage(r *http.Request, s *state, p *partData) error {
	name, store := r.PathValue("dataset"), r.FormValue("store")
	i := slices.IndexFunc(s.datasets, func(b replication.Status) bool {
		return b.Dataset == name && b.Keys != nil && cmp.Or(store, b.Target) == b.Target
	})
	if i < 0 {
		return api.ErrNotFound.Errorf("there is no dataset %q with backups%s", name, words.Prefix(" in ", store))
	}
	b := datasetStore{s.datasets[i], d.backend.Dataset(name)}
	days, _ := strconv.ParseUint(r.FormValue("days"), 10, 8) // 0 if it is invalid
	v := datasetData{backupData: d.describeBackup(s, b, time.Duration(days)*24*time.Hour), Dataset: b.settings, Days: int(days), MayDrill: s.role >= api.Operate}
	v.At = cmp.Or(r.FormValue(paramAt), "latest")
	v.Ranges = words.Each(v.ranges, rangeText)
	slices.Reverse(v.Ranges)
	if len(v.Places) > 0 && s.role >= api.Approve {
		v.Form, v.Button = "/run", "Restore…"
	} else if len(v.Places) > 0 && s.role >= api.Operate {
		v.Form, v.Button = "/dry-run", "Dry run…"
	}
	for _, run := range slices.Concat(s.plans.Runs, s.plans.Drills) { // the newest of each is last
		if run.Dataset == name {
			v.Restore = &run
		} else if run.Drill != nil && !run.State.Final() && slices.Contains(run.Datasets, name) {
			v.Open = &run
		}
	}
	v.Points.Head = []string{"Time (UTC)", "Size", "Sent", "State", ""}
	for _, one := range p.paginate(v.points, func(one point) string { return one.state }) {
		at := backup.FormatTime(one.shown)
		action := tableCell{Text: v.Button, URL: v.Form + "?" + url.Values{paramDataset: {name}, paramAt: {at}}.Encode()}
		v.Points.Rows = append(v.Points.Rows, []tableCell{{Text: at}, {Text: words.Bytes(float64(one.size))}, {Text: words.Bytes(float64(one.sent))}, {Text: one.state, Level: one.level}, action})
	}
	p.template, p.Title, p.Path, p.Data = "dataset", name, "/backups", v
	return nil
}

// datasetDrill returns the result of the last drill that had a dataset.
func (s *state) datasetDrill(b datasetStore) tableCell {
	var last *plan.Run
	for _, name := range b.settings.Drills {
		if r := plan.LastDrill(s.plans.Drills, name); r != nil && slices.Contains(r.Datasets, b.Dataset) && (last == nil || r.Started.After(last.Started)) {
			last = r
		}
	}
	switch {
	case last == nil:
		return tableCell{Text: "none"}
	case !last.Passed():
		return tableCell{Text: "failed " + s.since(last.Drill.Decided) + " ago", Note: last.ID + ": " + last.Problem, Level: policy.Warning}
	case last.MissedRTO():
		return tableCell{Text: "missed the RTO " + s.since(last.Drill.Decided) + " ago", Note: last.RecoveryText(), Level: policy.Warning}
	}
	return tableCell{Text: "passed " + s.since(last.Drill.Decided) + " ago", Note: last.RecoveryText(), Level: policy.OK}
}

// startDrill starts a drill, which changes nothing in production. It returns to the dataset whose page has offered it.
func (d *Dashboard) startDrill(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	err := caller.Authorize(api.Operate, "drills")
	if err == nil {
		_, err = d.backend.StartDrill(r.Context(), drill.Request{Plan: r.PostFormValue(paramPlan), Author: caller.Author})
	}
	if err != nil {
		d.showError(w, r, err)
		return
	}
	http.Redirect(w, r, datasetURL(r.PostFormValue(paramDataset)), http.StatusSeeOther)
}
