package summary

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// judged returns a database after a comparison of its measurements with the state of the sites.
func (v *view) judged(d policy.DatabaseStatus) policy.DatabaseStatus {
	w := &d.Writes
	remains := func(id policy.SiteID) bool {
		s := v.site(id)
		return !s.Lost && (s.Health != policy.Down || v.siteState(*s) != Unreachable)
	}
	switch {
	case !v.decides() && w.State == policy.PrimarySilent && !slices.Contains(w.Sites, v.ownSite): // this site may be cut off
		w.State = policy.WritesUnknown
	case v.decides() && w.State == policy.WritesUnknown && len(w.Sites) > 0 && !slices.ContainsFunc(w.Sites, remains):
		w.State, w.Since = policy.PrimarySilent, v.site(w.Sites[0]).UnreachableSince
	}
	return d
}

// writableAt reports whether the measurements show that the member at a site accepts writes. It is false if the
// service follows no database.
func (v *view) writableAt(follows *policy.FollowStatus, site policy.SiteID) bool {
	return follows != nil && slices.ContainsFunc(v.databases, func(d policy.DatabaseStatus) bool {
		return d.Database == follows.Database && d.Writes.State == policy.Writable && slices.Contains(d.Writes.Sites, site)
	})
}

// addWrites makes the state of a service depend on its databases. That changes no answer: all sites use the same primary.
func (v *view) addWrites(out *Service, s *policy.ServiceStatus) {
	out.unanswered, out.BlockedBy = out.Level == policy.Critical, s.BlockedBy
	for i, d := range v.databases {
		follows := s.Follows != nil && s.Follows.Database == d.Database
		needs := slices.Contains(d.NeededBy, s.Service)
		writes := needs || follows && !s.Follows.Replica
		fails := d.Writes.Fail() && writes
		switch {
		case d.Planned && (fails || needs && d.Fenced || follows && out.unanswered): // measurements and answers are a moment behind the run
			out.BlockedBy = cmp.Or(out.BlockedBy, d.Run)
		case fails:
			out.unwritable = append(out.unwritable, &v.databases[i])
		case writes && d.Fenced: // by a restore or a failover, before the measurements show it
			out.BlockedBy = cmp.Or(out.BlockedBy, d.Run)
		case writes && d.Writes.State == policy.WritesUnknown:
			out.Unmeasured = append(out.Unmeasured, d.Database)
		}
	}
	if out.BlockedBy != "" && s.Follows != nil {
		out.unanswered = false
	}
	switch {
	case out.unanswered:
	case len(out.unwritable) > 0:
		out.Level, out.Note = policy.Critical, "down: "+out.unwritable[0].Database+" accepts no writes"
		if out.unwritable[0].Writes.State == policy.DiskFull { // some writes still succeed
			out.Note = "down: the disk of " + out.unwritable[0].Database + " is full"
		}
	case out.BlockedBy != "":
		out.Level, out.Note = policy.Critical, "writes blocked by run "+out.BlockedBy
	case len(out.Unmeasured) > 0:
		out.Level, out.Note = policy.Warning, "unknown: "+shorten(out.Unmeasured)+" can't be measured"
	}
}

// writesText returns the reason why a database accepts no writes.
func writesText(d *policy.DatabaseStatus) words.Message {
	primary := "the primary" + words.Prefix(" at ", words.Or(d.Writes.Sites))
	m := words.Plain(d.Database + " accepts no writes: ")
	switch d.Writes.State {
	case policy.PrimarySilent:
		m.Text += primary + " does not respond"
	case policy.PrimaryReadOnly:
		m.Text += primary + " is read-only or fenced"
	case policy.CommitsHang:
		m.Text += "commits hang on " + primary
		m.Remedy = "check its disk, its synchronous replica and its locks, such as that of a stalled backup or rebuild"
	case policy.DiskFull:
		m.Text = fmt.Sprintf("%s can't store more data: the disk of %s is full", d.Database, primary)
	case policy.CommitsWait:
		m.Text += primary + " waits for a synchronous replica"
	case policy.CompetingPrimaries:
		m.Text = fmt.Sprintf("%s has primaries at %s, so writes are not safe", d.Database, words.And(d.Writes.Sites))
	default:
		m.Text += "no member is a primary"
	}
	if d.Run != "" {
		m.Remedy = fmt.Sprintf("writes are blocked until run %s has promoted a member", d.Run)
	}
	return m
}

// downItem returns the reasons why a service is down.
func (v *view) downItem(s Service) Item {
	item := Item{Cause: "down/" + string(s.Service), Name: string(s.Service)}
	if s.unanswered {
		item.Text = v.outage(s)
		if s.override != "" {
			item.Text = after("", item.Text, "; ") + v.overrideNote(s.override)
		}
		for _, c := range s.Cells {
			if c.Answered {
				item.Since = latest(item.Since, c.Since)
			}
		}
		// An order can send customers to an endpoint that has failed long before.
		item.Since = latest(item.Since, s.answeredSince())
		return item
	}
	for _, d := range s.unwritable {
		reason := writesText(d)
		item.Text, item.Since = words.Clauses("; ", item.Text, reason.Text, reason.Remedy), latest(item.Since, d.Writes.Since)
		// With its former answer, the service may have worked beside a primary that is only cut off.
		if slices.ContainsFunc(d.Writes.Sites, v.isUnreachable) {
			item.Since = latest(item.Since, s.answeredSince())
		}
	}
	return item
}

// answeredSince returns the last change of the service's answers or metro; zero if there was none.
func (s Service) answeredSince() time.Time {
	since := s.failedOver
	for _, n := range s.status.Names {
		since = latest(since, n.Changed)
	}
	return since
}

// adviseWrites sets the next step for services whose endpoints work, but whose database does not.
func (v *view) adviseWrites(p *Problem, down []Service) {
	d := down[0].unwritable[0]
	p.Advice, p.Command = "DNS answers do not change, because all sites use the same primary.", "pharos databases "+d.Database
	switch {
	case d.Run != "":
		p.Command = "pharos plan status " + d.Run
	case slices.Contains(v.failingOver, d.Database):
		p.Advice = fmt.Sprintf("An automatic failover of %s is under way: wait a few seconds.", d.Database)
		p.caveat = p.Advice
	}
}

// awaitsFailover reports whether automatic failovers of databases that are under way will end the outage of a service.
func (v *view) awaitsFailover(s Service) bool {
	if s.unanswered && (s.follows == nil || !slices.Contains(v.failingOver, s.follows.Database)) {
		return false
	}
	return !slices.ContainsFunc(s.unwritable, func(d *policy.DatabaseStatus) bool { return !slices.Contains(v.failingOver, d.Database) })
}
