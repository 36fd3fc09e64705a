package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/restorer"
)

var levelStyles = map[policy.Severity]style{policy.OK: green, policy.Warning: yellow, policy.Critical: red}

var levelMarks = map[policy.Severity]string{policy.OK: "✓", policy.Warning: "!", policy.Critical: "✕"}

// status prints the verdict and the problems first. Healthy services are only counted, so that it fits on a screen.
func (p *page) status(s api.Status, verbose bool) {
	now := s.Summary.Now
	if verbose {
		for _, card := range s.Summary.Cards {
			if card.Run != "" {
				p.card(card, now)
				p.linef("")
			}
		}
		p.verdict(s.Summary, now)
		p.problems(s.Summary, now)
	} else {
		p.cards(s.Summary, now)
	}
	p.unconfirmed(s.Node)
	p.observe(s.Observe, now)
	if len(s.Summary.Sites) > 0 {
		p.heading("SITES")
		p.siteTable(s.Summary, now)
	}
	p.serviceTable(s.Summary)
	p.vipProblems(s.BGP, now)
	if len(s.Summary.Nodes) > 1 {
		p.nodeTable(s.Summary, now)
	}
	p.secondarySection(s.Secondaries, now)
	p.linkSection(s.Links)
	p.databaseSection(s.Databases, now)
	p.drills(s.Decision.Blocks, now)
	p.openRuns(s.Runs, now)
	p.exports(s.Places)
	p.formerData(s.Places)
	p.orders(s.Decision, now)
	p.footer(s)
}

// exports lists the machines whose disks are not copied yet.
func (p *page) exports(places []restorer.Status) {
	t := newTable("  ")
	for _, s := range places {
		for _, e := range s.Exports {
			t.add(c(cmp.Or(e.Machine, s.Dataset)), c(s.Node), c(e.Text()))
		}
	}
	if len(t.rows) > 0 {
		p.heading("MACHINES THAT DEPEND ON A STORE")
		p.table(t)
		p.linef("  Their guests pause while that store or their node is unavailable.")
	}
}

// formerData lists the data that restores have replaced. It takes space until an operator deletes it.
func (p *page) formerData(places []restorer.Status) {
	t := newTable("  ")
	for _, s := range places {
		for _, f := range s.Former {
			size := "size unknown"
			if f.Size != nil {
				size = words.Bytes(float64(*f.Size))
			}
			t.add(c(s.Dataset), c(size), c(s.Node+":"+f.Path))
		}
	}
	if len(t.rows) > 0 {
		p.heading("FORMER DATA")
		p.table(t)
		p.linef("  Restores have replaced this data. Delete it when you no longer need it.")
	}
}

// cards prints the first screen.
func (p *page) cards(s summary.Summary, now time.Time) {
	for i, card := range s.Cards {
		if i > 0 {
			p.linef("")
		}
		p.card(card, now)
	}
	if len(s.Problems) > 0 {
		p.linef("\n%s", p.paint(dim, "For all reasons, consequences and errors, add --verbose."))
	}
}

func (p *page) card(card summary.Card, now time.Time) {
	look, mark, age := levelStyles[card.Level], levelMarks[card.Level], lasting(now, card.Since)
	if card.Run != "" {
		mark = "▶"
	}
	if card.Ack != nil {
		look, age = dim, age+", acknowledged by "+card.Ack.Author
	}
	p.linef("%s%s", p.paint(look, mark+" "+card.Title), age)
	for _, line := range card.Lines {
		p.linef("  %s", line)
	}
	p.details("", "", card.Command)
}

// verdict prints the verdict, with the parts of the problem that it repeats.
func (p *page) verdict(s summary.Summary, now time.Time) {
	v, repeated := s.Verdict, summary.Problem{}
	if i := slices.IndexFunc(s.Problems, func(problem summary.Problem) bool { return problem.Cause == v.Cause }); i >= 0 {
		repeated = s.Problems[i]
	}
	p.title(levelStyles[v.Level], levelMarks[v.Level]+" "+v.Title, v.Explanation, lasting(now, v.Since))
	p.details(v.Text, v.Check, v.Command)
	p.items(repeated, now)
	p.rawErrors(repeated)
}

// title prints the title of a problem. Its explanation follows in the same line only if both fit.
func (p *page) title(look style, title, explanation, age string) {
	if both := words.Clauses(": ", title, explanation); p.width == 0 || columns(both+age) <= p.width {
		title, explanation = both, ""
	}
	p.linef("%s%s", p.paint(look, title), age)
	p.details(explanation, "", "")
}

// rawErrors prints the errors of drivers, stores and programs in a problem and its effects.
func (p *page) rawErrors(problem summary.Problem) {
	all := append([]string{problem.Error}, words.Each(problem.Effects, func(e summary.Effect) string { return e.Error })...)
	for _, text := range words.Unique(all) {
		if text != "" {
			p.linef("  %s", p.paint(dim, "error: "+text))
		}
	}
}

// details prints the texts below a title, and the next command.
func (p *page) details(text, check, command string) {
	for _, line := range []string{text, check} {
		if line != "" {
			p.linef("  %s", line)
		}
	}
	if command != "" {
		p.linef("  → %s", command)
	}
}

func lasting(now, start time.Time) string { return words.Prefix("  for ", since(now, start)) }

// problems prints all problems except the problem that the verdict repeats.
func (p *page) problems(s summary.Summary, now time.Time) {
	for _, problem := range s.Problems {
		if problem.Cause != s.Verdict.Cause {
			p.linef("")
			p.problem(problem, now)
		}
	}
}

func (p *page) problem(problem summary.Problem, now time.Time) {
	look := levelStyles[problem.Severity]
	if problem.Ack != nil {
		look = dim
	}
	p.title(look, levelMarks[problem.Severity]+" "+problem.Title, problem.WithoutError().Explanation(), lasting(now, problem.Since))
	p.effects(problem.Effects)
	p.details(problem.Advice, "", problem.CommandText())
	if a := problem.Ack; a != nil {
		p.linef("  acknowledged by %s %s%s", a.Author, ago(now, a.Given), words.Prefix(": ", a.Reason))
	}
	p.items(problem, now)
	p.rawErrors(problem)
}

// effects prints the consequences of a problem, with the states of objects as a table.
func (p *page) effects(list []summary.Effect) {
	t := newTable("  ")
	for _, e := range list {
		if e.Name != "" {
			t.add(c(e.Name), c(e.Text))
			continue
		}
		p.table(t)
		t = newTable("  ")
		p.linef("  %s", e.Text)
	}
	p.table(t)
}

// items prints the first objects with a problem.
func (p *page) items(problem summary.Problem, now time.Time) {
	const most = 5
	t := newTable("  ")
	for i, item := range problem.Items {
		if i == most {
			t.add(cf("%d more", len(problem.Items)-most))
			break
		}
		text := item.Text
		if !item.Since.Equal(problem.Since) {
			text += lasting(now, item.Since)
		}
		t.add(c(item.Name), c(text))
	}
	p.table(t)
}

func (p *page) unconfirmed(n api.NodeStatus) {
	if !n.ConfirmBy.IsZero() {
		p.linef("\n%s", p.paint(yellow, fmt.Sprintf("The previous configuration is restored in %s unless you confirm the new one:", words.Duration(n.ConfirmBy.Sub(n.Now)))))
		p.linef("  → pharos reload confirm")
	}
}

func (p *page) siteTable(s summary.Summary, now time.Time) {
	t := newTable("  ", "SITE", "METRO", "ROLE", "STATE", "ENDPOINTS", "ANSWERS")
	for _, site := range s.Sites {
		state := cs(green, string(site.State))
		switch site.State {
		case summary.Unreachable:
			state = cs(red, "unreachable"+words.Prefix(" for ", since(now, site.Since)))
		case summary.SiteDown, summary.SiteLost:
			state.style = red
		case summary.SiteDrained:
			state.style = yellow
		case summary.NoNodes:
			state.style = dim
		}
		answers := cs(dim, "nothing")
		if site.Answers > 0 {
			answers = c(words.Count(site.Answers, "service"))
		}
		t.add(c(string(site.Site)), c(string(site.Metro)), c(site.Role.String()), state, cf("%d of %d up", site.Up, site.Endpoints), answers)
	}
	p.table(t)
}

// serviceTable lists the services that need attention, and counts the others.
func (p *page) serviceTable(s summary.Summary) {
	const most = 10
	if len(s.Services) == 0 {
		return
	}
	p.heading("SERVICES")
	t := newTable("  ")
	few := len(s.Services) <= most
	hidden, healthy := 0, 0
	for _, svc := range s.Services {
		switch {
		case svc.Level == policy.OK && svc.Note == "" && !few:
			healthy++
			continue
		case len(t.rows) >= most:
			hidden++
			continue
		}
		var from []string
		for _, cell := range svc.Cells {
			if cell.Answered {
				from = append(from, cell.Address+" ("+string(cell.Site)+")")
			}
		}
		from = append(from, svc.Unlisted...)
		t.add(c(string(svc.Service)), c(svc.NameText()), c(strings.Join(from, ", ")), cs(levelStyles[svc.Level], cmp.Or(svc.Note, "up")))
	}
	p.table(t)
	if hidden > 0 {
		p.linef("  %d more with a note", hidden)
	}
	if healthy > 0 {
		p.linef("  %s. See 'pharos status SERVICE'.", words.Count(healthy, "healthy service"))
	}
}

func (p *page) nodeTable(s summary.Summary, now time.Time) {
	p.heading("NODES")
	t := newTable("  ", "NODE", "SITE", "STATE", "VERSION", "ANSWERS")
	for _, n := range s.Nodes {
		state, sync := cs(green, "reachable"), cs(green, "in sync")
		switch {
		case !n.Reachable:
			state, sync = cs(red, "unreachable"+words.Prefix(" for ", since(now, n.Since))), cs(dim, "unknown")
		case n.Waiting:
			state, sync = cs(yellow, "waits for peers"), cs(yellow, "SERVFAIL for steered names")
		case n.Isolated:
			state = cs(yellow, "isolated")
		case n.Self:
			state = cs(green, "this node")
		}
		if n.Reachable && len(n.Differs) > 0 && !n.Waiting {
			sync = cs(yellow, "different "+strings.Join(n.Differs, ", "))
		}
		t.add(c(string(n.Node)), c(string(n.Site)), state, c(n.Version), sync)
	}
	p.table(t)
}

// footer describes the node that answers.
func (p *page) footer(s api.Status) {
	n := s.Node
	parts := []string{n.Name}
	if n.Site != "" {
		parts[0] += " in " + n.Site
	}
	if n.Mode == "observe" {
		parts = append(parts, "observing, answers nothing")
	} else if !n.Readiness.Ready {
		parts = append(parts, "not ready: "+n.Readiness.Why)
	}
	parts = append(parts, "up "+since(n.Now, n.Started), words.Count(len(s.Zones), "zone"))
	p.linef("\n%s", p.paint(dim, strings.Join(parts, " · ")))
}

func (p *page) observe(o *api.ObserveStatus, now time.Time) {
	if o == nil {
		return
	}
	p.heading("OBSERVED")
	for _, s := range o.Servers {
		if s.Error != "" {
			p.linef("  %s  %s", s.Address, p.paint(red, s.Error))
		}
	}
	switch {
	case o.Compared.IsZero():
		p.linef("  not compared yet")
	case len(o.Differ) == 0:
		p.linef("  %s", p.paint(green, fmt.Sprintf("%s answered as this node would, %s", words.Count(o.Names, "name"), ago(now, o.Compared))))
	default:
		t := newTable("  ", "NAME", "TYPE", "SERVER", "LIVE", "OURS")
		for _, d := range o.Differ {
			t.add(c(d.Name), c(d.Type), c(d.Server), cs(yellow, d.Live), c(d.Ours))
		}
		p.table(t)
	}
}

// orders lists the orders in force.
func (p *page) orders(d policy.Status, now time.Time) {
	t := newTable("  ")
	for _, s := range d.Sites {
		if w := s.LostBy; s.Lost {
			t.add(cs(red, "site lost"), c(string(s.Site)), c(""), orderOrigin(w.By(), w.Reason, w.Given, time.Time{}, now, false, false))
		}
	}
	for _, s := range d.Services {
		if w := s.MovedBy; !w.Given.IsZero() {
			t.add(cs(yellow, "failover"), c(policy.ServiceScope(s.Service).String()), c("to "+string(s.ActiveMetro)), orderOrigin(w.By(), w.Reason, w.Given, time.Time{}, now, false, false))
		}
	}
	for _, o := range d.Overrides {
		t.add(cs(yellow, "override"), c(o.Key), c(o.Override.Text()), orderOrigin(policy.AuthorText(o.Author, o.Countersigner), o.Reason, o.Given, o.Expires, now, o.Suspended, o.Expired))
	}
	for _, o := range d.Drains {
		t.add(cs(yellow, "drain"), c(o.Key), c(words.Prefix("no effect: ", o.Problem)), orderOrigin(policy.AuthorText(o.Author, o.Countersigner), o.Reason, o.Given, o.Expires, now, o.Suspended, false))
	}
	for _, g := range d.Gates {
		t.add(c("gate"), c(g.Gate), gateState(g), gateOrigin(g, now))
	}
	if len(t.rows) > 0 {
		p.heading("ORDERS")
		p.table(t)
	}
}
