package failover

import (
	"cmp"
	"fmt"
	"slices"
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

// FailoverText returns whether an automatic failover is possible now. If not, it has the obstacles
// and their end, without raw errors: see Errors.
func (o Overview) FailoverText() string {
	if o.Possible() {
		return fmt.Sprintf("Automatic failover to %s is possible now.", o.other(o.Primary))
	}
	text := "Automatic failover is not possible now: " + words.Briefs(o.reasons()) + "."
	if causes := o.causes(); len(causes) > 0 && o.Down.IsZero() {
		text += " It is possible again when " + words.And(slices.Compact(words.Each(causes, o.end))) + "."
	}
	// The voters can't always tell such a server from the primary that they have lost.
	switch o.Outage {
	case Failed:
		text += " Until a primary serves, start no member from a snapshot or without its data: fail over first."
	case Unreachable: // it may serve the other sites
		text += " If the primary is off, start no member from a snapshot or without its data."
	}
	return text
}

// Errors returns the raw errors of the obstacles, each once.
func (o Overview) Errors() string { return words.Errors(o.reasons()) }

// reasons returns at least one reason why no member is promoted. The reason that decides comes
// first.
func (o Overview) reasons() []words.Message {
	weight := func(b Obstacle) int { return slices.Index(append(slices.Clone(decisive), b.Reason), b.Reason) }
	causes := o.causes()
	slices.SortStableFunc(causes, func(a, b Obstacle) int { return cmp.Compare(weight(a), weight(b)) })
	list := words.Each(causes, o.reason)
	switch {
	case o.Outage == Contested:
		list = append(list, words.Plain(o.Error))
	case o.Error != "":
		list = append(list, words.Message{Text: fmt.Sprintf("the promotion of %s fails", o.target()), Error: o.Error})
	case o.Outage == NotPromoted:
		list = append(list, words.Plainf("%s is still a replica, and may be applying its log", o.Primary))
	case len(list) == 0:
		list = append(list, words.Plain("no member is known to work as the primary"))
	}
	return list
}

// decisive orders the obstacles of a promotion: an operator must first know whether data is at stake, and
// whether there is a member to promote.
var decisive = []Reason{Diverged, Errant, HeldByRun, UnknownRun, ReplicaDown, RunsAlone, Incomplete, Restarted, OtherMetro, TooOften, NoMajority}

// reason returns an obstacle in words.
func (o Overview) reason(b Obstacle) words.Message {
	text, _ := o.describe(b)
	return words.Message{Text: words.Clauses(": ", text, b.Detail), Error: b.Error, Remedy: b.Remedy}
}

// end returns the condition that ends an obstacle.
func (o Overview) end(b Obstacle) string {
	_, text := o.describe(b)
	return text
}

func (o Overview) describe(b Obstacle) (reason, end string) {
	site := string(b.Site)
	switch b.Reason {
	case RunsAlone:
		end = string(o.other(b.Site)) + " is in sync"
		switch {
		case o.other(b.Site) == "": // a plan has claimed it
			return o.describe(Obstacle{Reason: OtherMetro, Site: b.Site})
		case o.Waits:
			return fmt.Sprintf("the commits of %s wait for %s (without_replica: wait)", site, o.other(b.Site)), end
		case !o.Down.IsZero():
			return site + " ran alone", end
		}
		return site + " runs alone", end
	case NeverInSync:
		return "the pair was never seen in sync", "the pair is in sync"
	case NotInSyncLately:
		return "the pair was not seen in sync in the last minute", "the pair is in sync"
	case Restarted:
		return "the replica at " + site + " has restarted, and may have deleted confirmed transactions", site + " is in sync"
	case Incomplete:
		return "the replica at " + site + " lacks confirmed transactions, or needs a full copy", site + " is in sync"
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
	targetDown := to != o.Primary && o.obstacle(ReplicaDown) != nil
	promotable := to != "" && !targetDown && o.obstacle(HeldByRun) == nil
	if o.Down.IsZero() || !promotable {
		return ""
	}
	return replicaset.FailoverCommand(o.Database, to)
}

// LossText returns the changes that Command may lose. It names no upper limit, because a primary
// that is only cut off continues to accept writes.
func (o Overview) LossText(clock func(time.Time) string) string { return words.Capital(o.loss(clock)) }

func (o Overview) loss(clock func(time.Time) string) string {
	text := fmt.Sprintf("possible loss at %s: ", o.target())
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
	if o.obstacle(Incomplete) != nil {
		text += ", and the earlier changes that it lacks"
	}
	return text
}
