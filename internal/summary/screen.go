package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Card is a paragraph of the first screen: one cause with its effect on customers, the data at risk,
// and one action. Summary.Problems has all further reasons, consequences and raw errors.
type Card struct {
	Cause   string          `json:"cause,omitempty"` // of its problem or its run; "" for a verdict without a problem
	Run     string          `json:"run,omitempty"`   // ID of the run that it shows; "" for other cards
	Level   policy.Severity `json:"level"`
	Title   string          `json:"title"`
	Since   time.Time       `json:"since,omitzero"`
	Lines   []string        `json:"lines,omitempty"`
	Command string          `json:"command,omitempty"` // see Problem.CommandText
	Covers  []string        `json:"covers,omitempty"`  // causes of the other problems that it stands for
	Ack     *Ack            `json:"ack,omitempty"`     // nil unless all its problems are acknowledged
}

// Limits of a card, as 'pharos status' prints it: each line below the title is indented.
const (
	maxCardLines = 5
	cardColumns  = 96
	maxTitle     = 80 // with a mark and a duration, it fits into 100 columns
)

// screen turns the problems into cards.
type screen struct {
	*view
	Problems []Problem
}

// cards returns the first screen: the active runs, the verdict, and the other causes.
func (v *view) cards(sum Summary) (list []Card) {
	s := &screen{view: v, Problems: sum.Problems}
	list = words.Each(v.runs, s.runCard)
	blocked := sum.Verdict.Level == policy.Critical && slices.ContainsFunc(list, func(c Card) bool { return c.Level == policy.Critical })
	if sum.Verdict.Cause == "" && !blocked {
		c := Card{Level: sum.Verdict.Level, Title: sum.Verdict.Title, Command: sum.Verdict.Command}
		c.Lines = fit(c, sentence{sum.Verdict.Text, true})
		list = append(list, c)
	}
	var warnings []Card
	for _, p := range s.Problems {
		if p.Follows != "" {
			continue
		}
		if c := s.card(p); c.Level == policy.Critical || rank(p) == 0 {
			list = append(list, c)
		} else {
			warnings = append(warnings, c)
		}
	}
	return append(list, warnings...)
}

// cover makes a card stand for the problems that follow from its cause, and returns them.
func (s *screen) cover(c *Card) (covered []Problem) {
	for _, p := range s.Problems {
		if p.Follows != c.Cause {
			continue
		}
		covered = append(covered, p)
		if p.Cause != c.Cause { // the alarm of a run has the cause of its card
			c.Covers = append(c.Covers, p.Cause)
		}
		if p.Severity.Above(c.Level) {
			c.Level = p.Severity
		}
		if p.Ack == nil {
			c.Ack = nil
		}
	}
	return covered
}

// card returns the card of a problem, which also stands for its consequences.
func (s *screen) card(p Problem) Card {
	c := Card{Cause: p.Cause, Level: p.Severity, Title: p.Title, Since: p.Since, Command: p.CommandText(), Ack: p.Ack}
	covered := s.cover(&c)
	if s.isOutage(p) {
		return s.outageCard(c, p, covered)
	}
	reason := after("Reason: ", p.Reason, ".")
	if title := words.Clauses(": ", p.Title, p.Reason); utf8.RuneCountInString(title) <= maxTitle {
		c.Title, reason = title, ""
	}
	switch {
	case p.Ending:
		c.Command, c.Lines = "", []string{"That has ended. It is shown for a while, in case it returns."}
		return c
	case len(p.sites) > 0 && p.Code != policy.AlarmNoRedundancy:
		reason = addSentence(reason, s.siteEffect(p))
	case len(p.Items) > 0:
		reason = addSentence(reason, itemsText(p.Items))
	}
	effect := cmp.Or(p.effectText(), s.dataAtRisk(p, covered))
	linesWith := func(advice string) []string {
		return fit(c, sentence{reason, advice == "" || p.Site != ""}, sentence{effect, true}, sentence{advice, p.Site == ""}, sentence{p.routes, true})
	}
	c.Lines = linesWith(cmp.Or(p.caveat, strings.TrimSpace(strings.TrimSuffix(p.Advice, p.routes))))
	if c.height() > maxCardLines && p.brief != "" { // the data at risk matters more than the rest of the advice
		c.Lines = linesWith(p.brief)
	}
	return c
}

// effectText returns the effect of a problem as a sentence, or "".
func (p Problem) effectText() string {
	if p.Effect == "" {
		return ""
	}
	return words.Sentence(p.Effect)
}

// itemsText names the objects of a problem, with the state of the first.
func itemsText(items []Item) string {
	names := words.Each(items, func(i Item) string { return i.Name })
	text := strings.TrimSuffix(cmp.Or(items[0].brief, items[0].Text), ".") + "."
	switch {
	case len(names) == 1:
		return text
	case !slices.ContainsFunc(items, func(i Item) bool { return i.Text != items[0].Text }):
		return shorten(names) + ": " + text
	}
	return fmt.Sprintf("%s. For %s: %s", shorten(names), names[0], text)
}

// siteEffect returns the effect of failed sites on the services, or "".
func (s *screen) siteEffect(p Problem) string {
	if i := slices.IndexFunc(p.Effects, func(e Effect) bool { return e.Name == "" && e.Code == "" }); i >= 0 {
		return p.Effects[i].Text
	}
	i := slices.IndexFunc(s.sites, func(site Site) bool { return site.Site == p.Site })
	if i >= 0 && p.Code == policy.AlarmSiteDown && s.sites[i].Answers == 0 {
		return fmt.Sprintf("No service runs there, but none can fail over to %s now.", p.Site)
	}
	return ""
}

// dataAtRisk returns the state of the data after the failure of sites or of a member of a pair; "" for other problems.
func (s *screen) dataAtRisk(p Problem, covered []Problem) string {
	if len(p.sites) == 0 && p.Code != policy.AlarmRunsAlone {
		return ""
	}
	var kept, alone []string
	var behind bool
	for _, e := range slices.Concat(p.Effects, words.Each(append(covered, p), func(o Problem) Effect { return Effect{Code: o.Code, database: o.database} })) {
		switch e.Code {
		case policy.AlarmRunsAlone, policy.AlarmNoReplica, policy.AlarmNotSynchronous:
			alone = append(alone, e.database)
		case policy.AlarmLagUnknown, policy.AlarmRPOMissed, policy.AlarmCopyFailing, policy.AlarmCopyLate:
			behind = len(p.sites) > 0
		}
	}
	var crashUnsafe string
	for _, d := range s.databases {
		from := slices.Contains(p.sites, d.Failover.From) || d.Database == p.database && slices.Contains(p.dependsOn, d.Failover.From)
		if from && p.Since.Sub(d.Failover.Opened) <= sameFailure && d.Writes.State == policy.Writable {
			kept = append(kept, d.Database)
			crashUnsafe = cmp.Or(crashUnsafe, d.Failover.CrashUnsafe)
		}
	}
	text := after("", shorten(kept), " failed over without a loss"+policy.UnlessCrashed(crashUnsafe)+".")
	text = addSentence(text, after("New commits of ", shorten(alone), " have no synchronous copy."))
	if missing := s.missingFiles(p.sites); missing != "" {
		return addSentence(text, missing)
	}
	if behind && len(alone) == 0 {
		return addSentence(text, fmt.Sprintf("Copies to or from %s may fall behind.", words.And(p.sites)))
	}
	return text
}

// missingFiles names the datasets that lack files of failed sites, with the earliest time if that is
// known; "" if there are none.
func (s *screen) missingFiles(sites []policy.SiteID) (text string) {
	var all []lack
	for _, site := range sites {
		var awaited, unturned lack
		for _, d := range s.datasets {
			if since, is := d.Awaited[site]; is {
				awaited.datasets = append(awaited.datasets, d.Dataset)
				awaited.times = append(awaited.times, since)
			} else if s.leftBehind(d, site) {
				unturned.datasets = append(unturned.datasets, d.Dataset)
			}
		}
		all = addLack(all, site, awaited)
		all = addLack(all, site, unturned)
	}
	for _, l := range all {
		files := "the last files written at " + words.And(l.sites)
		if l.dated() {
			files = policy.FilesAfter(words.And(l.sites), slices.MinFunc(l.times, time.Time.Compare), s.clock)
		}
		text = addSentence(text, fmt.Sprintf("%s %s %s.", shorten(l.datasets), words.Plural(len(l.datasets), "lacks", "lack"), files))
	}
	return text
}

// lack is one sentence of missingFiles: each of its datasets lacks files of each of its sites.
type lack struct {
	datasets []string
	sites    []policy.SiteID
	times    []time.Time // from which files may be missing; none before the copy has turned
}

func (l lack) dated() bool { return len(l.times) > 0 }

// addLack adds the datasets that lack files of a site.
// Sites with the same datasets share a sentence, so that the card is shorter.
func addLack(all []lack, site policy.SiteID, l lack) []lack {
	if len(l.datasets) == 0 {
		return all
	}
	i := slices.IndexFunc(all, func(o lack) bool { return slices.Equal(o.datasets, l.datasets) && o.dated() == l.dated() })
	if i < 0 {
		l.sites = []policy.SiteID{site}
		return append(all, l)
	}
	all[i].sites = append(all[i].sites, site)
	all[i].times = append(all[i].times, l.times...)
	return all
}

// sentence is a line of a card. A line that is not vital gives way to the limit.
type sentence struct {
	text  string
	vital bool
}

// fit returns the lines of a card: all that are vital, and of the others the first ones for which
// there is room.
func fit(c Card, all ...sentence) []string {
	c.Lines = nil
	room := maxCardLines - c.height()
	for _, s := range all {
		if s.vital {
			room -= height(s.text)
		}
	}
	var lines []string
	for _, s := range all {
		if !s.vital && height(s.text) > room {
			continue
		}
		if !s.vital {
			room -= height(s.text)
		}
		lines = append(lines, s.text)
	}
	return slices.DeleteFunc(lines, func(text string) bool { return text == "" })
}

// height returns the number of lines that a card takes.
func (c Card) height() int {
	const age = "for 10m59s"
	lines := height(c.Title+age) + height(c.Command)
	for _, text := range c.Lines {
		lines += height(text)
	}
	return lines
}

// height returns the number of lines that a text takes on a card.
func height(text string) int {
	return (utf8.RuneCountInString(text) + cardColumns - 1) / cardColumns
}
