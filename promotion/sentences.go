package promotion

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

// PrimaryText returns the place of the primary, with the promotion that made it. clock formats a time.
func (o Overview) PrimaryText(clock func(time.Time) string) string {
	switch {
	case !o.Down.IsZero():
		return fmt.Sprintf("%s since %s.", o.outageText(), clock(o.Down))
	case o.Primary == "":
		return "the primary is unknown."
	case o.Promoted:
		r := o.Reports[0]
		return fmt.Sprintf("primary at %s since %s (automatic failover: %s). %s", o.Primary, clock(r.Opened), r.Why(), r.Result())
	}
	return fmt.Sprintf("primary at %s.", o.Primary)
}

// outageText returns the state of a primary that serves no writes.
func (o Overview) outageText() string {
	state := map[Outage]string{
		Unreachable: "is unreachable from here", Behind: "lacks transactions of its replica",
		NotPromoted: "is waiting for its promotion", Blocked: "accepts no writes", Contested: "accepts no writes",
	}[o.Outage]
	return "the primary" + words.Prefix(" at ", string(o.Primary)) + " " + cmp.Or(state, "is down")
}

// FailoverText returns whether an automatic failover is possible now. If not, it has the obstacles and their end.
func (o Overview) FailoverText() string {
	if o.Possible() {
		return fmt.Sprintf("Automatic failover to %s is possible now.", o.other(o.Primary))
	}
	text := "Automatic failover is not possible now: " + o.reasons() + "."
	if causes := o.causes(); len(causes) > 0 && o.Down.IsZero() {
		text += " It is possible again when " + words.And(slices.Compact(words.Each(causes, o.remedy))) + "."
	}
	return text
}

func (o Overview) reasons() string {
	list := words.Each(o.causes(), o.reason)
	if o.Outage == Contested {
		list = append(list, o.Error)
	} else if o.Error != "" {
		list = append(list, fmt.Sprintf("the promotion of %s fails: %s", o.target(), o.Error))
	} else if o.Outage == NotPromoted {
		list = append(list, fmt.Sprintf("%s is still a replica, and may be applying its log", o.Primary))
	}
	return cmp.Or(strings.Join(list, "; "), "no member is known to work as the primary")
}

// decisive orders the obstacles of a promotion: an operator must first know whether data is at stake, and
// whether there is a member to promote.
var decisive = []Reason{Diverged, Errant, HeldByRun, UnknownRun, ReplicaDown, RunsAlone, Restarted, OtherMetro, TooOften, NoMajority}

// decisiveReason returns the first of the reasons why no member is promoted, without errors.
func (o Overview) decisiveReason() string {
	causes := o.causes()
	for _, reason := range decisive {
		if i := slices.IndexFunc(causes, func(b Obstacle) bool { return b.Reason == reason }); i >= 0 {
			text, _ := o.describe(causes[i])
			return text
		}
	}
	return ""
}

// reason returns an obstacle in words.
func (o Overview) reason(b Obstacle) string {
	text, _ := o.describe(b)
	return text + words.Prefix(": ", strings.TrimSuffix(b.Detail, "."))
}

// remedy returns the condition that ends an obstacle.
func (o Overview) remedy(b Obstacle) string {
	_, text := o.describe(b)
	return text
}

func (o Overview) describe(b Obstacle) (reason, remedy string) {
	site := string(b.Site)
	switch b.Reason {
	case RunsAlone:
		remedy = string(o.other(b.Site)) + " is in sync"
		switch {
		case o.Waits:
			return fmt.Sprintf("the commits of %s wait for %s (without_replica: wait)", site, o.other(b.Site)), remedy
		case !o.Down.IsZero():
			return site + " ran alone", remedy
		}
		return site + " runs alone", remedy
	case NeverInSync:
		return "the pair was never seen in sync", "the pair is in sync"
	case NotInSyncLately:
		return "the pair was not seen in sync in the last minute", "the pair is in sync"
	case Restarted:
		return "the replica at " + site + " has restarted, and may have deleted confirmed transactions", site + " is in sync"
	case Diverged:
		return "both members may have acknowledged commits that the other lacks", "an operator has chosen the data to keep"
	case Errant:
		return fmt.Sprintf("the replica at %s has transactions that %s lacks", site, o.other(b.Site)), site + " is rebuilt"
	case ReplicaDown:
		return "the replica at " + site + " does not answer", site + " is in sync"
	case NoMajority:
		return "too few nodes are reachable to decide", "a majority of the nodes with the role plan is reachable"
	case FewVoters:
		return "too few nodes could decide without " + site, "a majority of the nodes with the role plan runs outside " + site + " and can check its server"
	case NoVoter:
		return "no node with the role plan reports to this node", "a majority of the nodes with the role plan is reachable"
	case Setting:
		return "the server at " + site + " has a wrong setting", "the setting at " + site + " is corrected"
	case HeldByRun:
		return "a run is changing the database", "the run has redirected its clients or is rolled back"
	case UnknownRun:
		return "an unknown run holds the database", "its record arrives, or an operator's failover has ended its hold"
	case OtherMetro:
		return "the primary is at " + site + ", outside the pair", "a plan has moved it back to " + words.Or(o.Pair)
	case Observing:
		return "the nodes only observe", "they run with mode: serve"
	case TooOften:
		return "max_per_hour automatic promotions were made", "fewer were made in the last hour"
	}
	return string(b.Reason), "that has ended"
}

// Command returns the command that promotes a member while the primary is down. It is ""
// if the primary works, or if that member can't be promoted now.
func (o Overview) Command() string {
	to := o.target()
	if o.Outage == Contested { // a promotion in the pair could give up newer rows
		return ""
	}
	if o.Down.IsZero() || to == "" || to != o.Primary && o.obstacle(ReplicaDown) != nil || o.obstacle(HeldByRun) != nil {
		return ""
	}
	return replicaset.FailoverCommand(o.Database, to)
}

// LossText returns the changes that Command may lose. It names no upper limit, because a primary
// that is only cut off continues to accept writes.
func (o Overview) LossText(clock func(time.Time) string) string {
	text := fmt.Sprintf("Possible loss at %s: ", o.target())
	if o.obstacle(Diverged) != nil {
		return text + fmt.Sprintf("the changes that only %s has accepted", o.other(o.target()))
	}
	if o.Outage == Blocked && o.Target == o.Primary {
		return text + "all changes at another member, if one was promoted meanwhile"
	}
	if o.Complete.IsZero() {
		return text + "unknown, up to all changes since it was last in sync"
	}
	text += "all changes since " + clock(o.Complete)
	if o.obstacle(Restarted) != nil {
		text += ", and earlier changes that it had not applied before its restart"
	}
	return text
}
