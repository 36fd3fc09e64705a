package replicaset

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Primary is the value of policy.KindPrimary: the member of a database that was promoted last.
type Primary struct {
	Database string          `json:"database"`
	Site     policy.SiteID   `json:"site"`     // "" if there is no valid record
	Run      string          `json:"run"`      // "" if the run was rolled back, or the promotion was automatic
	Started  time.Time       `json:"started"`  // start of the run, or later if it may have missed a promotion: the latest wins
	Version  uint16          `json:"version"`  // number of this record within the run
	Replaced []policy.SiteID `json:"replaced"` // sites whose members are not replicas yet
	// Since is the time of the claim of an automatic promotion; zero for a run.
	Since time.Time `json:"since,omitzero"`
	// Unclaimed reports that the database has a register, which may not name Site yet.
	Unclaimed bool `json:"unclaimed,omitempty"`
	// Reverted is set from the moment at which the position of the primary went back, until the next promotion.
	// It describes the log that the primary has lost, while Diverged lists other members.
	Reverted *Revert `json:"rewound,omitempty"`
	// Diverged has the members whose log may differ from that of Site at the same positions. Only a full copy repairs them.
	// Unlike errant transactions, that difference can't be found by a search of their logs.
	Diverged []policy.SiteID `json:"diverged,omitempty"`
	// Wasted has the rebuilds since this promotion that failed late, or did not help.
	Wasted []Copy `json:"wasted,omitempty"`

	rank uint64 // of the stored entry, also of an invalid one
}

// Revert describes a primary that has lost the end of its log, for example with a snapshot of its machine.
type Revert struct {
	Site policy.SiteID `json:"site"`
	From string        `json:"from"` // a position that it had
	To   string        `json:"to"`   // the lowest position that is known afterwards
	// Acknowledged reports that it may have acknowledged other commits since.
	Acknowledged bool `json:"acknowledged,omitempty"`
	// Overwritten reports that the replicas can no longer be promoted: see database.PairState.Reaches.
	Overwritten bool `json:"overwritten,omitempty"`
}

// With returns r with the effects that another voter has found.
func (r Revert) With(other *Revert) Revert {
	r.Acknowledged, r.Overwritten = r.Acknowledged || other.Acknowledged, r.Overwritten || other.Overwritten
	return r
}

func (r Revert) String() string {
	return words.OneLine(fmt.Sprintf("the position of %s went back from %s to %s", r.Site, r.From, r.To))
}

// versionBits is the part of the rank of an entry that has Primary.Version. The rest has Primary.Started.
const versionBits = 16

// DecodePrimary returns the record in an entry of policy.KindPrimary. An invalid record has no Site.
func DecodePrimary(e policy.Entry) Primary {
	p := Primary{rank: e.Rank}
	if e.Value.Decode(&p) != nil || p.Database != e.Key || !p.valid() {
		return Primary{rank: e.Rank}
	}
	p.Started, p.Version = time.UnixMilli(int64(e.Rank>>versionBits)), uint16(e.Rank)
	return p
}

// valid reports whether a record has the form of a primary. A primary that replaces itself would be fenced.
func (p Primary) valid() bool {
	others := slices.Concat(p.Replaced, p.Diverged)
	validSites := policy.ValidNames(p.Site) && policy.ValidNames(others...)
	validRun := p.Run == "" || policy.ValidNames(p.Run)
	replacesItself := slices.Contains(others, p.Site)
	return validSites && validRun && !replacesItself
}

// Differs reports whether the member at a site and another member may have different transactions at the same position.
func (p Primary) Differs(site policy.SiteID) bool {
	return p.Reverted != nil || slices.Contains(p.Diverged, site)
}

// Promoted returns Started, or zero for a record that no promotion has stored.
func (p Primary) Promoted() time.Time {
	if p.Run == "" && p.Since.IsZero() {
		return time.Time{}
	}
	return p.Started
}

// Next returns the earliest Started of a record that replaces this one.
func (p Primary) Next() time.Time { return time.UnixMilli(int64(p.rank>>versionBits) + 1) }

// MissingReplicas returns the members that must become replicas. Those that never replicate stay in
// the record, so that they are fenced whenever they return. db may be nil.
func (p Primary) MissingReplicas(db *database.Config) []policy.SiteID {
	return slices.DeleteFunc(words.Unique(slices.Concat(p.Replaced, p.Diverged)), func(site policy.SiteID) bool { return db != nil && db.Member(site).RestoreOnly })
}

// RunActivity describes the runs that concern one database.
type RunActivity struct {
	Run    string // that moves it, and has not ended; "" if there is none
	Blocks bool   // such a run has not promoted its target. After that, it can wait for days
	Holds  bool   // automatic claims are forbidden
	// Yields reports that the runs which hold it give way to a promotion in the pair if the primary is down.
	Yields bool
	// Chooses reports that the run with the hold may choose older data on purpose: a failover or a restore.
	Chooses bool
	// Unknown is the run that has the hold, if this node has no record of it; "" otherwise.
	Unknown string
	Keeps   []policy.SiteID // former primaries whose data must not be replaced yet
	// Unsearched has the replaced sources of a planned run that has ended before it looked for writes which had passed its fence.
	Unsearched []policy.SiteID

	// These describe the run that has stored the record of the primary.
	Promoting  bool // its promotion has begun and not ended, so it can take effect at any time
	RolledBack bool // the record has arrived after another owner has lifted the fence
	WithinPair bool // it is a switchover within the pair, which promotes nothing without a claim
}

// Record has all that the cluster has stored about the members of a database.
type Record struct {
	Primary
	Runs RunActivity
}

// Held reports whether automatic claims are forbidden. That is the case during the move of a run, and until the
// register names the member that a run has promoted.
func (r Record) Held(db *database.Config) bool {
	return r.Runs.Holds || r.Unclaimed && db.Paired(r.Site)
}

// Spares reports whether the member at a site keeps its errant transactions, although the record lists it as replaced.
// A planned or automatic promotion within the pair gives up only those of its former primary.
func (r Record) Spares(db *database.Config, site policy.SiteID) bool {
	withinPair := db.Paired(r.Site) && (r.Run == "" || r.Runs.WithinPair)
	comparable := !slices.Contains(r.Diverged, site)
	return withinPair && comparable && !db.Paired(site)
}

// FencesReverted reports whether the runs let voters fence a primary whose position went back.
func (a RunActivity) FencesReverted() bool { return a.Yields || a.Holds && !a.Chooses }

// Cluster has the functions of the node that the members need. All of them may be called concurrently.
type Cluster struct {
	Host
	// Entries returns the stored entries of the kinds primary and run. It fails only while the node stops.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store signs and stores an entry of this node. With everywhere it waits for all reachable nodes,
	// and fails if any of them does not confirm.
	Store func(ctx context.Context, e policy.Entry, everywhere bool) error
	// RunActivity describes the runs of a database among the result of Entries. holder is the run in its hold, or "".
	RunActivity func(entries []policy.Entry, database, holder string) RunActivity
	// Get returns this node's copy of a register, and Commit changes or reads it through Raft. register.Voter documents both.
	Get    func(name string) register.Register
	Commit func(context.Context, register.Change) (register.Register, error)
}

// Read returns the record of a database.
func (c Cluster) Read(ctx context.Context, name string) (Record, error) {
	holder := c.Get(HoldName(name)).Holder
	entries, err := c.Entries(ctx)
	r := Record{Runs: c.RunActivity(entries, name, holder)}
	for _, e := range entries {
		if e.Kind == policy.KindPrimary && e.Key == name {
			r.Primary = DecodePrimary(e)
		}
	}
	return r, err
}

// RecordPromotion stores that the member at next.Site replaces all others, which the nodes then fence when they
// reach them. A run may repeat the call, also with a later Started. It waits for all reachable nodes, and its record loses against one
// with a later Started. Any other record is that of a claim, and follows the stored record whatever the clocks show.
func (c Cluster) RecordPromotion(ctx context.Context, db *database.Config, next Primary, author string) error {
	last, err := c.Read(ctx, db.Name)
	if err != nil {
		return err
	}
	next.Database, next.Replaced = db.Name, db.SitesBesides(next.Site)
	next.Diverged = last.Diverged
	if last.Differs(next.Site) { // the history of the new primary counts from now on
		next.Diverged = next.Replaced
	}
	switch {
	case next.Run == "" && next.Started.Before(last.Next()):
		next.Started = last.Next()
	case next.Run != "" && next.Run == last.Run && next.Started.Before(last.Next()):
		next.Started, next.Version, next.Wasted = last.Started, last.Version, last.Wasted
	}
	return c.store(ctx, next, author, next.Run != "")
}

// Amend changes the record of a database. If no member was promoted yet, the new record names the given primary.
func (c Cluster) Amend(ctx context.Context, name string, primary policy.SiteID, change func(*Primary)) error {
	now, err := c.Read(ctx, name)
	if err != nil {
		return err
	}
	if now.Site == "" {
		now.Primary = Primary{Database: name, Site: primary, Started: now.Next()}
	}
	change(&now.Primary)
	if !now.valid() {
		return fmt.Errorf("the record of %s names the primary %s, expected %s", name, now.Site, primary)
	}
	return c.store(ctx, now.Primary, "machine", false)
}

// amend is Amend for the record of one promotion. It does nothing if a later promotion was recorded since p was read.
func (c Cluster) amend(ctx context.Context, p Primary, change func(*Primary)) error {
	now, err := c.Read(ctx, p.Database)
	if err != nil || !now.Next().Equal(p.Next()) {
		return err
	}
	change(&now.Primary)
	return c.store(ctx, now.Primary, "machine", false)
}

// store replaces the stored record, unless that is newer than the record from which p was derived.
func (c Cluster) store(ctx context.Context, p Primary, author string, everywhere bool) error {
	p.Version++
	value, err := json.Marshal(p)
	if err != nil {
		return fmt.Errorf("%s %s: %w", policy.KindPrimary, p.Database, err)
	}
	rank := uint64(p.Started.UnixMilli())<<versionBits | uint64(p.Version)
	return c.Store(ctx, policy.Entry{Kind: policy.KindPrimary, Key: p.Database, Author: author, Reason: p.Run, Rank: rank, Value: value}, everywhere)
}
