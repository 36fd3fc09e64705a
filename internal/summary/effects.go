package summary

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Effect is a consequence of a problem: the new state of an object, or a warning that the problem
// explains.
type Effect struct {
	Name  string           `json:"name,omitempty"` // of a database or a dataset; "" if Text names its object
	Text  string           `json:"text"`
	Error string           `json:"error,omitempty"` // the raw error of the warning
	Code  policy.AlarmCode `json:"code,omitempty"`  // of the warning; "" for a state
	Cause string           `json:"cause,omitempty"` // of the warning

	database string // of the warning; see policy.AlarmStatus
}

// sameFailure is the longest time by which a failover can precede the finding that a site is down.
const sameFailure = time.Minute

// siteEffects returns the state of the services, databases and datasets after the failure of a
// site.
func (v *view) siteEffects(site policy.SiteID, since time.Time, affected []Service) (list []Effect) {
	moved := slices.DeleteFunc(slices.Clone(v.databases), func(d policy.DatabaseStatus) bool {
		return d.Failover.From != site || since.Sub(d.Failover.Opened) > sameFailure || d.Writes.State != policy.Writable
	})
	var outage time.Duration
	for _, s := range affected {
		outage = max(outage, v.outageTime(s, site, since, moved))
	}
	text := fmt.Sprintf("%d services are up, without redundancy.", len(affected))
	if len(affected) == 1 {
		text = fmt.Sprintf("%s is up%s, without redundancy.", affected[0].Service, words.Prefix(" at ", words.And(affected[0].Answered)))
	}
	if outage > 0 {
		text += fmt.Sprintf(" %s: %s.", either(len(affected) == 1, "Outage", "Longest outage"), words.Lag(outage))
	}
	if len(affected) > 0 {
		list = append(list, Effect{Text: text})
	}
	for _, d := range moved {
		text := fmt.Sprintf("primary at %s; no data was lost%s", words.And(d.Writes.Sites), policy.UnlessCrashed(d.Failover.CrashUnsafe))
		list = append(list, Effect{Name: d.Database, Text: text})
	}
	const follow = "follow when it returns, unless they become conflicts; rows can name them until then"
	for _, d := range v.datasets {
		if after, awaited := d.Awaited[site]; awaited {
			files := policy.FilesAfter(string(site), after, v.clock)
			list = append(list, Effect{Name: d.Dataset, Text: fmt.Sprintf("now copied from %s; %s %s", d.Source, files, follow)})
		} else if v.leftBehind(d, site) {
			list = append(list, Effect{Name: d.Dataset, Text: fmt.Sprintf("the last files written at %s %s", site, follow)})
		}
	}
	return list
}

// leftBehind reports whether a failed site is still the source of a dataset whose service has moved. The copy
// turns only when the lease of its lost owner has expired, but the files are missing now.
func (v *view) leftBehind(d policy.DatasetStatus, site policy.SiteID) bool {
	moved := func(s Service) bool {
		return s.Service == d.Service && len(s.Answered) > 0 && !slices.Contains(s.Answered, site)
	}
	return d.Source == site && slices.ContainsFunc(v.services, moved)
}

// outageTime returns the time from the failure of a site until a service had working endpoints and
// databases again, without the TTL. It is 0 if the service had no outage, or this node has missed
// its start.
func (v *view) outageTime(s Service, site policy.SiteID, since time.Time, moved []policy.DatabaseStatus) time.Duration {
	var starts []time.Time
	var end time.Time
	for _, d := range moved {
		if slices.Contains(d.NeededBy, s.Service) {
			starts, end = append(starts, d.Failover.Failed), latest(end, d.Failover.Opened)
		}
	}
	if st := s.status; st.Reason == policy.MoveFailover && slices.Contains(st.From, site) && since.Sub(st.Moved) <= sameFailure {
		end = latest(end, st.Moved)
		for _, e := range st.Endpoints {
			failed := decisiveTarget(e.At(site)).FailingSince
			if slices.Contains(e.Sites, site) && failed.Before(st.Moved) && st.Moved.Sub(failed) <= sameFailure {
				starts = append(starts, failed)
			}
		}
	}
	if len(starts) == 0 {
		return 0
	}
	return end.Sub(slices.MinFunc(starts, time.Time.Compare))
}

// String returns an effect as one line.
func (e Effect) String() string {
	return after("", e.Name, ": ") + e.Text + words.Prefix(": ", e.Error)
}

// oneOfEach keeps the first report of the worst stage of each fault, with the sites that any of
// its reports depends on.
func oneOfEach(reports []Problem) (list []Problem) {
	slices.SortFunc(reports, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Cause, b.Cause), cmp.Compare(b.Stage, a.Stage), a.Since.Compare(b.Since), cmp.Compare(a.Headline(), b.Headline()))
	})
	for _, p := range reports {
		if last := len(list) - 1; last < 0 || list[last].Cause != p.Cause {
			list = append(list, p)
		} else if list[last].Code == p.Code {
			list[last].dependsOn = slices.Concat(list[last].dependsOn, p.dependsOn)
			list[last].Ending = list[last].Ending && p.Ending
		}
	}
	return list
}
