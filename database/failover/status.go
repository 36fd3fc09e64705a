package failover

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Status is the state of the pair of a database, as one voter sees it.
type Status struct {
	Database string        `json:"database"`
	Primary  policy.SiteID `json:"primary,omitempty" doc:"absent: unknown"`
	Alone    policy.SiteID `json:"alone,omitempty" doc:"the member that acknowledges commits without the other"`
	Claimed  policy.SiteID `json:"claimed,omitempty" doc:"the member that the register allows to run alone"`
	InSync   time.Time     `json:"in_sync_at,omitzero" doc:"last time at which the pair was seen in sync"`
	// Obstacles is empty if an automatic failover is possible now.
	Obstacles []Obstacle `json:"obstacles,omitempty"`
	Stuck     time.Time  `json:"stuck_since,omitzero" doc:"the primary answers, but can't write its log"`
	// Down is set while the primary serves no writes, and no claim ends that. So are the fields below.
	Down   time.Time     `json:"down_since,omitzero"`
	Outage Outage        `json:"outage,omitempty"`
	Target policy.SiteID `json:"target,omitempty" doc:"the member that pharos databases failover should promote"`
	Error  string        `json:"error,omitempty" doc:"of the last claim of that member by this voter"`
}

// Outage is the way in which a primary fails to serve writes.
type Outage string

// The kinds of outages.
const (
	Failed      Outage = "down"         // for a majority of the voters
	Unreachable Outage = "unreachable"  // for the voters that this node reaches, which are no majority
	Behind      Outage = "behind"       // it lacks transactions of its replica
	NotPromoted Outage = "not-promoted" // it is still a replica
	Blocked     Outage = "blocked"      // it is fenced, or its commits wait
	Contested   Outage = "contested"    // it stays fenced, because a failover of a missing voter may have replaced it
)

// Obstacle prevents an automatic failover.
type Obstacle struct {
	Reason  Reason        `json:"reason"`
	Site    policy.SiteID `json:"site,omitempty"`
	Detail  string        `json:"detail,omitempty" doc:"further facts, such as the wrong setting"`
	Error   string        `json:"error,omitempty" doc:"the raw error of a server"`
	Remedy  string        `json:"remedy,omitempty" doc:"the next step, if the obstacle does not end by itself"`
	Since   time.Time     `json:"since"`
	Missing policy.SiteID `json:"missing,omitempty" doc:"a site whose voter is unreachable"`
}

// Reason is the kind of an obstacle.
type Reason string

// The reasons of obstacles.
const (
	RunsAlone       Reason = "runs-alone"         // Site acknowledges commits that the other member lacks
	NeverInSync     Reason = "never-in-sync"      // the register is unknown
	NotInSyncLately Reason = "not-in-sync"        // the pair was last seen in sync too long ago
	Restarted       Reason = "replica-restarted"  // the replica at Site may have deleted confirmed transactions
	Incomplete      Reason = "replica-incomplete" // the replica at Site lacks confirmed transactions, or needs a full copy
	Diverged        Reason = "diverged"           // the primary at Site went back, and may have acknowledged other commits since
	Errant          Reason = "errant"             // the replica at Site has acknowledged commits of its own
	ReplicaDown     Reason = "replica-down"       // the replica at Site does not answer
	NoMajority      Reason = "no-majority"        // the voters have no leader
	FewVoters       Reason = "few-voters"         // without the voters at Site, there would be no quorum
	Setting         Reason = "setting"            // of the server at Site
	HeldByRun       Reason = "run"                // a run of a plan holds the database
	UnknownRun      Reason = "unknown-run"        // the voter has no record of the holding run in Detail
	OtherMetro      Reason = "other-metro"        // the primary at Site is not in the pair
	Observing       Reason = "observe"            // mode: observe
	TooOften        Reason = "max-per-hour"
)

// Report describes an automatic promotion. It is the value of policy.KindPromotion.
type Report struct {
	// ID is the token of the register before the claim. Two owners that report one promotion use the same.
	ID          string        `json:"id"`
	Database    string        `json:"database"`
	From        policy.SiteID `json:"from"`
	To          policy.SiteID `json:"to"`
	Cause       Cause         `json:"cause"`
	Owner       policy.NodeID `json:"owner"`
	Failed      time.Time     `json:"failed" doc:"last time at which the former primary was known to work"`
	Claimed     time.Time     `json:"claimed"`
	Opened      time.Time     `json:"opened" doc:"the new primary was found to accept writes"`
	Waits       bool          `json:"waits,omitempty" doc:"its commits still waited for a replica (without_replica: wait)"`
	CrashUnsafe string        `json:"crash_unsafe,omitempty" doc:"the kind of tables that can lose rows in a crash; absent if the engine has none"`
	Order       time.Time     `json:"order" doc:"sorts the reports: opened, or just after the former report if a clock was wrong"`
}

// Cause is the reason for a promotion.
type Cause string

// The causes of promotions.
const (
	NoReply      Cause = "no-reply"      // a majority of the voters had no reply from the primary
	NoFlush      Cause = "no-flush"      // the primary replied, but could not flush its log
	ReplicaAhead Cause = "replica-ahead" // the replica had transactions that the primary lacked
)
