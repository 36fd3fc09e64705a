package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// forecast prints the result of a dry run.
func (p *page) forecast(f plan.Forecast) {
	p.linef("%s of %s %s", words.Capital(f.Verb()), f.Name(), route(f.Request, f.From, f.To))
	t := newTable("", "STEP", "CONDITION", "NOW", "ACTION")
	for _, s := range f.Steps {
		now := cs(green, "yes")
		if n := len(s.Now.Obstacles); n > 0 {
			now = cs(red, "no: "+words.Count(n, "obstacle"))
		} else if !s.Now.Met {
			now = cs(yellow, "no: "+s.Now.Text)
		}
		t.add(c(string(s.Step)), c(s.Text), now, c(cmp.Or(s.Now.Change, map[bool]string{false: "wait"}[s.Now.Met])))
	}
	p.table(t)
	notes := f.Notes()
	p.lines(notes.Facts)
	for _, w := range notes.Warnings {
		p.linef("%s %s", p.paint(yellow, "warning:"), w)
	}
	for _, q := range notes.Questions {
		p.linef("%s", questionText(q))
	}
	for _, o := range f.Obstacles {
		p.linef("%s %s", p.paint(red, "obstacle:"), o)
	}
	p.lines(f.Verdict())
	p.linef("%s Nothing was changed.", p.paint(bold, "Dry run."))
}

func (p *page) lines(texts []string) {
	for _, text := range texts {
		p.linef("%s", text)
	}
}

// route names the sites of a run.
func route(q plan.Request, from []policy.SiteID, to policy.SiteID) string {
	if q.Dataset != "" {
		return "at " + string(to)
	}
	return fmt.Sprintf("from %s to %s", words.Join(from, ", "), to)
}

// openRuns lists the runs that have not ended, in the status.
func (p *page) openRuns(runs []plan.Run, now time.Time) {
	if len(runs) == 0 {
		return
	}
	p.heading("PLANS")
	for _, g := range plan.GroupRuns(runs) {
		p.linef("  %s of group %s %s is %s: %d of %s not ended", g.Verb(), g.Plan, g.Route(), g.State, len(g.Runs), words.Count(g.Size(), "run"))
		p.linef("    by %s %s: %s", g.Author, ago(now, g.Started), g.Reason)
		p.linef("    → pharos plan status %s", g.ID)
	}
	for _, r := range runs {
		if r.Group != nil {
			continue
		}
		p.linef("  %s is %s in step %s%s", api.RunTitle(r), r.State, r.Step, words.Prefix(": ", words.Briefs(r.Messages())))
		p.linef("    by %s %s: %s", r.Author, ago(now, r.Started), r.Reason)
		p.linef("    → pharos plan status %s", r.ID)
	}
}

// newSteps prints the steps that have ended since the last call, and returns all of them.
func (p *page) newSteps(run plan.Run, shown []plan.StepRecord) []plan.StepRecord {
	redirected := slices.ContainsFunc(shown, func(s plan.StepRecord) bool { return s.Step == plan.StepRedirect })
	for _, s := range run.Steps {
		same := func(o plan.StepRecord) bool { return o.Step == s.Step && o.Ended.Equal(s.Ended) }
		if s.Result != "" && !slices.ContainsFunc(shown, same) {
			p.step(s)
			shown = append(shown, s)
			if s.Step == plan.StepRedirect && !run.Moved.IsZero() {
				p.movedText(run)
				if run.Planned() && run.Database == "" { // the fence of a pair ends its sessions
					p.openConnections()
				}
			}
			stated := run.Database != "" && run.Compared() // at the end of step redirect
			if s.Step == plan.StepProtect && redirected && run.Planned() && len(run.Databases) > 0 && !stated {
				p.linef("%s", plannedLoss(run))
			} else if s.Step == plan.StepProtect && redirected {
				p.realLosses(run)
			}
		}
	}
	return shown
}

func (p *page) step(s plan.StepRecord) { p.stepOf("", s) }

// stepOf prints a step after the column with the name of its plan, which may be "".
func (p *page) stepOf(column string, s plan.StepRecord) {
	styles := map[string]style{"ok": green, "partial": yellow, "skipped": yellow, "failed": red, "": blue}
	result := fmt.Sprintf("%-7s", cmp.Or(s.Result, "waiting"))
	took := "-"
	if !s.Ended.IsZero() {
		took = plan.OutageText(s.Ended.Sub(s.Started))
	}
	p.linef("%s  %s%-8s  %s  %-6s  %s", localTime(s.Started, time.TimeOnly), column, s.Step, p.paint(styles[s.Result], result), took, s.Evidence)
}

// options prints the commands that change a run now.
func (p *page) options(r plan.Run) {
	t := newTable("  ")
	for _, o := range r.Options() {
		t.add(c("→ "+o.Command), c(o.Effect))
	}
	p.table(t)
}

func (p *page) movedText(run plan.Run) {
	text := newSites(run) + ". No outage."
	switch d := run.Duration(); {
	case run.Database != "":
		text = movedInPair(run)
	case d > 0:
		text = newSites(run) + ". Outage: " + plan.OutageText(d) + run.OutageParts() + plan.GoalText("RTO", d, run.Outage.Goal) + "."
	case run.Interrupts() && !run.Blocked.IsZero():
		d = run.Moved.Sub(run.Blocked) + run.Outage.TTL
		text = newSites(run) + ". Outage since the fence: " + plan.OutageText(d) + plan.GoalText("RTO", d, run.Outage.Goal) + "."
	case run.Dataset != "":
		text = newSites(run) + "."
	case !run.Planned():
		text = newSites(run) + ". The start of the outage is unknown."
	}
	if run.Planned() {
		p.loss = plannedLoss(run)
		text += " " + p.loss
	}
	p.linef("%s", text)
	for _, loss := range (plan.Question{Losses: run.Losses()}).Consequences() {
		if !slices.Contains(p.asked, loss) {
			p.linef("%s", loss)
		}
	}
	p.realLosses(run)
}

func (p *page) realLosses(run plan.Run) {
	for _, loss := range run.RealLosses {
		p.linef("Real data loss: %s.", loss)
	}
}

// newSites names the sites with which the services were answered after a run.
func newSites(run plan.Run) string {
	if run.Dataset != "" {
		return fmt.Sprintf("%s: restored at %s", run.Dataset, run.To)
	}
	var moved []policy.ServiceID
	var parts []string
	for _, id := range run.Services {
		if sites, other := run.Elsewhere[id]; other {
			parts = append(parts, fmt.Sprintf("%s: now at %s instead of %s", id, cmp.Or(words.And(sites), "other addresses"), run.To))
		} else {
			moved = append(moved, id)
		}
	}
	if len(moved) > 0 {
		parts = slices.Insert(parts, 0, fmt.Sprintf("%s: now at %s", plan.NameServices(moved), run.To))
	}
	return strings.Join(parts, "; ")
}

// plannedLoss states the loss of a planned run as far as it was measured.
func plannedLoss(run plan.Run) string {
	text := database.NoLoss(run.CrashUnsafe)
	switch {
	case len(run.Errant) > 0:
		return "Data loss: " + strings.Join(words.Each(run.Errant, plan.Errant.String), "; ") + "."
	case !run.Compared() && run.State.Final():
		return "Data loss: not known, because the log of the former primary was not searched."
	case !run.Compared():
		return "Data loss: not known until step protect has checked the former primary."
	case len(run.Datasets) > 0: // applications can write files after the last copy
		except := ", except"
		if run.CrashUnsafe != "" {
			except = ", and except"
		}
		text += fmt.Sprintf("%s files of %s that were written after the last copy, or to a store other than its source: see step protect", except, strings.Join(run.Datasets, ", "))
	}
	if files := run.RestoredFiles(); len(files) > 0 {
		text += fmt.Sprintf(". Files of %s that were written after the last recovery point are only at the source", strings.Join(files, ", "))
	}
	return text + "."
}

func (p *page) plans(all api.Plans) {
	defer p.pairRuns(all.Runs)
	defer p.lastDrills(all)
	defer p.groups(all)
	if len(all.Plans) == 0 {
		p.linef("No plans are configured: see docs/plans.md.")
		return
	}
	t := newTable("", "PLAN", "FROM", "TO", "SERVICES", "DATABASES", "DATASETS", "LAST RUN")
	runs := plan.WithoutDuplicates(all.Runs)
	for _, s := range all.Plans {
		last := "never executed"
		for _, r := range runs {
			if r.Plan == s.Name {
				changed := slices.MaxFunc([]time.Time{r.Started, r.Ended}, time.Time.Compare)
				last = r.ID + ", " + string(r.State) + ", " + ago(time.Now(), changed)
			}
		}
		t.add(c(s.Name), c(words.Join(s.From, ", ")), c(string(s.To)), c(plan.NameServices(s.Services)), c(cmp.Or(words.Join(s.Databases, ", "), "-")), c(cmp.Or(words.Join(s.Datasets, ", "), "-")), c(last))
	}
	p.table(t)
	for _, s := range all.Plans {
		if s.Outdated != "" {
			p.linef("%s %s: %s: see pharos status", p.paint(yellow, "failure:"), s.Name, s.Outdated)
		}
		for _, o := range s.Obstacles {
			p.linef("%s %s: %s", p.paint(yellow, "obstacle:"), s.Name, o)
		}
	}
}

// run prints the state of a run and the commands that change it.
func (p *page) run(r plan.Run) {
	if r.Drill != nil {
		p.drill(r)
		return
	}
	p.runSteps(r)
	if r.Problem != "" && !slices.ContainsFunc(r.Steps, func(s plan.StepRecord) bool { return s.Evidence == r.Problem }) {
		p.linef("%s %s", p.paint(yellow, "problem:"), r.Problem)
	}
	if r.Question != nil {
		p.linef("%s", questionText(*r.Question))
	}
	if text := r.ApprovalText(); text != "" {
		p.linef("%s.", text)
	}
	p.options(r)
}

func (p *page) runSteps(r plan.Run) {
	p.linef("%s %s %s: %s", r.Verb(), r.ID, route(r.Request, r.From, r.To), p.paint(bold, string(r.State)))
	p.linef("Started %s by %s: %s", localTime(r.Started, time.DateTime), r.Author, r.Reason)
	if by := r.Approvers(); by != "" {
		p.linef("Approved by %s", by)
	}
	for _, s := range r.Steps {
		p.step(s)
	}
}

// report prints the result of a run, with its figures and confirmations.
func (p *page) report(r plan.Run) {
	if r.Drill != nil {
		p.drill(r)
		return
	}
	p.runSteps(r)
	if !r.Ended.IsZero() {
		p.linef("Ended %s, after %s%s", localTime(r.Ended, time.DateTime), plan.OutageText(r.Ended.Sub(r.Started)), words.Prefix(": ", r.Problem))
	}
	if !r.Moved.IsZero() {
		p.movedText(r)
	}
	for _, done := range r.Confirmed {
		for _, s := range done.Sentences() {
			p.linef("Confirmed by %s at %s: %s", done.Author, localTime(done.At, time.TimeOnly), s)
		}
	}
}
