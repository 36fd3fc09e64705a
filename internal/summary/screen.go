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
)

// screen turns the problems into cards.
type screen struct {
	*view
	downtime
	Problems []Problem
	shown    map[string]bool // causes that a card has, or stands for
}

// cards returns the first screen: the active runs, the verdict, and the other causes.
func (v *view) cards(sum Summary) (list []Card) {
	s := &screen{view: v, downtime: v.findDowntime(), Problems: sum.Problems, shown: map[string]bool{}}
	list = words.Each(v.runs, s.runCard)
	blocked := sum.Verdict.Level == policy.Critical && slices.ContainsFunc(list, func(c Card) bool { return c.Level == policy.Critical })
	if sum.Verdict.Cause == "" && !blocked {
		c := Card{Level: sum.Verdict.Level, Title: sum.Verdict.Title, Command: sum.Verdict.Command}
		c.Lines = fit(c, sentence{sum.Verdict.Text, true})
		list = append(list, c)
	}
	// A cause must come before its consequences.
	cards := map[string]Card{}
	for _, p := range slices.SortedStableFunc(slices.Values(s.Problems), func(a, b Problem) int { return cmp.Compare(depth(a), depth(b)) }) {
		if !s.shown[p.Cause] {
			s.shown[p.Cause] = true
			cards[p.Cause] = s.card(p)
		}
	}
	var warnings []Card
	for _, p := range s.Problems {
		if c, has := cards[p.Cause]; has && (c.Level == policy.Critical || rank(p) == 0) {
			list = append(list, c)
		} else if has {
			warnings = append(warnings, c)
		}
	}
	return append(list, warnings...)
}

// depth is lower for the problems that can explain others.
func depth(p Problem) int {
	order := []policy.AlarmCode{
		policy.AlarmServiceDown, policy.AlarmQuorumLost, policy.AlarmSiteLost, policy.AlarmSiteDown, policy.AlarmSiteUnreachable,
		policy.AlarmLinkDown, policy.AlarmNoRedundancy, policy.AlarmPrimaryDown, policy.AlarmRunsAlone,
	}
	if p.Ending {
		return len(order) + 1
	}
	return slices.Index(append(order, p.Code), p.Code)
}

// cover makes a card stand for the problems that match, unless another card has them.
func (s *screen) cover(c *Card, matches func(Problem) bool) (covered []Problem) {
	for _, p := range s.Problems {
		if s.shown[p.Cause] || !matches(p) {
			continue
		}
		if s.shown[p.Cause], covered = true, append(covered, p); p.Cause != c.Cause {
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

// find returns the first problem with a code, or nil.
func (s *screen) find(code policy.AlarmCode) *Problem {
	if i := slices.IndexFunc(s.Problems, func(p Problem) bool { return p.Code == code }); i >= 0 {
		return &s.Problems[i]
	}
	return nil
}

// card returns the card of a problem, which also stands for its consequences.
func (s *screen) card(p Problem) Card {
	c := Card{Cause: p.Cause, Level: p.Severity, Title: p.Title, Since: p.Since, Command: p.CommandText(), Ack: p.Ack}
	if p.Code == policy.AlarmServiceDown && len(s.down) > 0 { // the report of another node may have any code
		return s.outageCard(c, p)
	}
	covered := s.cover(&c, func(o Problem) bool { return s.follows(o, p) })
	var reason string
	c.Title, reason = titleAndReason(p)
	advice := cmp.Or(p.caveat, p.Advice)
	switch drain := s.onlyDrain(p); {
	case p.Ending:
		reason, advice = "", "That has ended. It is shown for a while, in case it returns."
	case p.Code == policy.AlarmCopyFailing && advice == "":
		advice = "Until that is repaired, new changes have no copy there."
	case drain != nil:
		reason, advice, c.Command = s.itemsText(p), "End the drain when that work is done.", Describe(policy.Order{Kind: policy.KindDrain, Key: drain.Key, Clear: true}).Command
	case len(p.sites) > 0 && p.Code != policy.AlarmNoRedundancy:
		reason = addSentence(reason, s.siteEffect(p))
	case len(p.Items) > 0:
		reason = addSentence(reason, s.itemsText(p))
	}
	risk := cmp.Or(after("", p.risk, "."), s.dataAtRisk(p, covered))
	c.Lines = fit(c, sentence{reason, advice == "" || p.Site != ""}, sentence{risk, true}, sentence{advice, p.Site == ""})
	return c
}

// titleAndReason returns the title of a problem and the one reason that decides. A short reason is a part of the title.
func titleAndReason(p Problem) (title, reason string) {
	if p.reason != "" {
		return p.Title, "No automatic failover: " + p.reason + "."
	}
	reason = firstClause(p.Explanation)
	if joined := policy.Headline(p.Title, p.Separator, strings.TrimSuffix(reason, ".")); utf8.RuneCountInString(joined) <= policy.MaxTitle {
		return joined, ""
	}
	if continues := p.Separator == " " || p.Separator == ", "; continues && !strings.HasPrefix(reason, "…") {
		reason = "… " + reason
	}
	return p.Title, reason
}

// onlyDrain returns the drain of a site if that alone costs services their redundancy, else nil.
func (s *screen) onlyDrain(p Problem) *policy.DrainStatus {
	if p.Code != policy.AlarmNoRedundancy || len(p.sites) != 1 || !slices.Equal(words.Unique(p.lacks), p.sites) {
		return nil
	}
	if i := slices.IndexFunc(s.Drains, func(d policy.DrainStatus) bool { return d.Key == "site/"+string(p.sites[0]) }); i >= 0 {
		return &s.Drains[i]
	}
	return nil
}

// follows reports whether a problem is a consequence of another.
func (s *screen) follows(p, cause Problem) bool {
	among := func(sites []policy.SiteID) bool {
		return slices.ContainsFunc(sites, func(site policy.SiteID) bool { return slices.Contains(cause.sites, site) })
	}
	switch {
	case p.Code == policy.AlarmPrimaryDown: // the nodes that could replace it are out of reach too
		return cause.Code == policy.AlarmQuorumLost && s.primaryAmong(p.database, cause.sites)
	case p.Severity == policy.Critical:
		return false
	case p.Ending: // it needs no operator
		return true
	case !p.Since.IsZero() && cause.Since.Sub(p.Since) > sameFailure && p.Code != policy.AlarmNoRedundancy: // it was there before
		return false
	case cause.Code == policy.AlarmNoRedundancy: // a drained site still works
		return among(p.dependsOn) && (p.Code == policy.AlarmRunsAlone || p.Code == policy.AlarmFailoverImpossible)
	case p.Code == policy.AlarmNoRedundancy:
		return len(cause.sites) > 0 && p.next == nil && !slices.ContainsFunc(p.lacks, func(site policy.SiteID) bool { return !slices.Contains(cause.sites, site) })
	case cause.Code == policy.AlarmRunsAlone, cause.Code == policy.AlarmPrimaryDown:
		about := p.Code == policy.AlarmPlanWouldFail || p.isAbout(cause.database)
		return about && (len(cause.dependsOn) == 0 || slices.Contains(p.dependsOn, cause.dependsOn[0]))
	}
	return among(p.dependsOn)
}

// isAbout reports whether a problem is a fault of a database, or of its backups.
func (p Problem) isAbout(database string) bool {
	return p.database == database || strings.HasPrefix(p.Cause, "database/"+database+"/")
}

func (s *screen) primaryAmong(database string, sites []policy.SiteID) bool {
	return slices.ContainsFunc(s.databases, func(d policy.DatabaseStatus) bool {
		return d.Database == database && slices.ContainsFunc(d.Writes.Sites, func(site policy.SiteID) bool { return slices.Contains(sites, site) })
	})
}

// itemsText names the objects of a problem, with the state of the first.
func (s *screen) itemsText(p Problem) string {
	names, text := words.Each(p.Items, func(i Item) string { return i.Name }), firstClause(p.Items[0].Text)
	if slices.ContainsFunc(s.Sites, func(site policy.SiteStatus) bool {
		return strings.HasPrefix(text, string(site.Site)+" is "+string(Down))
	}) {
		text = "The endpoint at " + text // not the site
	}
	switch {
	case len(names) == 1:
		return text
	case !slices.ContainsFunc(p.Items, func(i Item) bool { return i.Text != p.Items[0].Text }):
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
	for _, d := range s.datasets {
		for _, site := range p.sites {
			if since, awaited := d.Awaited[site]; awaited {
				return addSentence(text, fmt.Sprintf("%s lacks %s.", d.Dataset, policy.FilesAfter(site, since, clockTime)))
			}
		}
	}
	if behind && len(alone) == 0 {
		return addSentence(text, fmt.Sprintf("Copies to or from %s may fall behind.", words.And(p.sites)))
	}
	return text
}

// sentence is a line of a card. A line that is not vital gives way to the limit.
type sentence struct {
	text  string
	vital bool
}

// fit returns the lines of a card: all that are vital, and the others as far as there is room.
func fit(c Card, all ...sentence) []string {
	height := func(text string) int { return (utf8.RuneCountInString(text) + cardColumns - 1) / cardColumns }
	room := maxCardLines - 1 - height(c.Command)
	for _, s := range all {
		room -= height(s.text)
	}
	for i := len(all) - 1; i >= 0 && room < 0; i-- {
		if !all[i].vital {
			room, all[i].text = room+height(all[i].text), ""
		}
	}
	return slices.DeleteFunc(words.Each(all, func(s sentence) string { return s.text }), func(text string) bool { return text == "" })
}

// clockTime returns a time of day with seconds, or "" for the zero time.
func clockTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format("15:04:05 UTC")
}
