package replicaset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// RejoinDelay is the shortest time between two attempts for a member.
	RejoinDelay = 2 * time.Second
	// rebuildTimeout limits the time without progress of a rebuild. A program that works through ssh may show none.
	rebuildTimeout = 24 * time.Hour
	// After a program has failed, the delay is as long as it ran, and doubles with each failure, up to maxRebuildDelay.
	maxRebuildDelay = 10 * time.Minute
	// copyTime is the time after which a program has copied so much that its failure counts as a wasted copy.
	copyTime = time.Minute
	// maxWasted limits the copies of a member in wastedPeriod that failed or did not help. Each needs disk space.
	maxWasted    = 2
	wastedPeriod = 24 * time.Hour
)

// ErrWasted is the error of a rebuild that is not repeated. The next promotion ends it.
var ErrWasted = fmt.Errorf("it is not repeated after %d copies in a day that failed or did not help", maxWasted)

// Source is the primary of which a member becomes a replica.
type Source struct {
	Site    policy.SiteID
	Former  policy.SiteID // the site that it has replaced
	Address string        // host:port
	Full    bool          // the program must not reuse the data of the member
}

// RebuildProgram returns the program, with its arguments, that makes the member at a site a copy of a source.
func RebuildProgram(db *database.Config, site policy.SiteID, source Source) []string {
	sites := strings.NewReplacer("{from}", string(source.Former), "{to}", string(source.Site), "{site}", string(site))
	argv := words.Each(db.Rebuild, sites.Replace)
	if source.Full && db.Engine.FullCopy != "" {
		argv = append(argv, db.Engine.FullCopy)
	}
	return append(argv, source.Address)
}

// FailoverCommand returns the command that chooses the data of a member of a pair, and lets the voters replace that of the others.
func FailoverCommand(name string, site policy.SiteID) string {
	return fmt.Sprintf(`pharos databases failover %s --to %s --reason "…"`, name, site)
}

// Rejoin is the progress of a member on its way to be a replica: with SQL, or else with the rebuild program.
// The caller decides that the data of the member may be replaced, and excludes other owners. One goroutine at a
// time may use it.
type Rejoin struct {
	// Err is the result of the last attempt.
	Err error
	// Rebuilt reports that the last program has succeeded, and the member does not follow yet.
	Rebuilt bool

	cluster Cluster
	db      *database.Config
	site    policy.SiteID
	log     *slog.Logger

	tried   string        // the address that the member was last told to follow; "" if there is none
	next    time.Time     // earliest time of the next attempt
	backoff time.Duration // after the last program that has failed
	program *program      // nil unless one runs
}

// program runs in the background, because the copy of a whole server can take hours.
type program struct {
	started time.Time
	line    atomic.Pointer[string] // the last of its output
	stop    context.CancelFunc
	ended   chan struct{} // closed when the fields below are set
	err     error
	took    time.Duration
}

// Rejoin returns the progress of the member at a site. After Rebuild, the caller must call Stop.
func (c Cluster) Rejoin(db *database.Config, site policy.SiteID, log *slog.Logger) *Rejoin {
	return &Rejoin{cluster: c, db: db, site: site, log: log}
}

// Due reports whether it is time for the next attempt.
func (j *Rejoin) Due() bool { return j.program == nil && !time.Now().Before(j.next) }

// Postpone records the result of an attempt, and delays the next.
func (j *Rejoin) Postpone(err error) {
	j.Err = err
	if time.Until(j.next) < RejoinDelay {
		j.next = time.Now().Add(RejoinDelay)
	}
}

// Done records that the member follows the primary.
func (j *Rejoin) Done() { *j = *j.cluster.Rejoin(j.db, j.site, j.log) }

// Follow makes the member, whose lock the caller has, a replica with SQL. The error wraps
// database.ErrRebuild if that is impossible.
func (j *Rejoin) Follow(ctx context.Context, member, primary Session, site policy.SiteID) error {
	err := j.follow(ctx, member, primary, site)
	if errors.Is(err, database.ErrRebuild) {
		j.tried = ""
		if j.Rebuilt {
			j.Rebuilt = false
			j.waste(ctx, site)
		}
	}
	return err
}

func (j *Rejoin) follow(ctx context.Context, member, primary Session, site policy.SiteID) error {
	before, err := member.InspectRole(ctx)
	if err == nil {
		err = j.checkHistory(ctx, member, primary, before.Role)
	}
	if err != nil {
		return err
	}
	// Only the state after an attempt for this primary shows whether it has the log that the member needs.
	again := j.tried == primary.Address() && before.Role == database.Replica && before.Stopped != ""
	j.tried = primary.Address()
	if again && before.Broken {
		return fmt.Errorf("%w: %s", database.ErrRebuild, before.Stop())
	}
	err = member.Follow(ctx, primary.Address())
	if err == nil || errors.Is(err, database.ErrRebuild) || !again {
		return err
	}
	if errors.Is(err, database.ErrUnreadableLog) { // a rebuild that reuses its data would replay the log of another history
		failed := j.cluster.Amend(ctx, j.db.Name, site, func(p *Primary) { p.Diverged = including(p.Diverged, j.site, true) })
		return cmp.Or(failed, fmt.Errorf("%w: %w", database.ErrRebuild, database.ErrUnreadableLog))
	}
	if needed, _ := primary.NeedsRebuild(ctx, before.State); needed {
		return fmt.Errorf("%w: the primary has deleted log that it needs", database.ErrRebuild)
	}
	return err
}

// Errant describes the transactions that a member has written, and that its primary lacks. It returns "" if there are none.
func Errant(ctx context.Context, member, primary Session) (string, error) {
	history, err := primary.History(ctx)
	if err != nil {
		return "", err
	}
	return member.Errant(ctx, history)
}

// checkHistory returns ErrRebuild for a member that the primary would accept, although their logs may differ.
func (j *Rejoin) checkHistory(ctx context.Context, member, primary Session, role database.Role) error {
	record, err := j.cluster.Read(ctx, j.db.Name)
	if slices.Contains(record.Diverged, j.site) {
		return fmt.Errorf("%w: the position of a primary went back", database.ErrRebuild)
	}
	if err != nil || role != database.Primary || j.db.Engine.FullCopy != "" { // that rebuild program compares the logs itself
		return err
	}
	history, err := primary.History(ctx)
	if err != nil {
		return err
	}
	forgot, err := member.Forgot(ctx, history)
	if forgot {
		return fmt.Errorf("%w: it has lost transactions that it had sent to the new primary", database.ErrRebuild)
	}
	return err
}

// waste records a copy that has failed or did not help. All nodes count it, so that they do not take turns at it.
func (j *Rejoin) waste(ctx context.Context, primary policy.SiteID) {
	err := j.cluster.Amend(ctx, j.db.Name, primary, func(p *Primary) {
		p.Wasted = append(slices.DeleteFunc(p.Wasted, Copy.expired), Copy{j.site, time.Now().UTC()})
	})
	if err != nil {
		j.log.Warn("can't record a rebuild that has failed", "database", j.db.Name, "site", j.site, "error", err)
	}
}

// Copy is a call of the rebuild program.
type Copy struct {
	Site  policy.SiteID `json:"site"`
	Ended time.Time     `json:"ended"`
}

func (c Copy) expired() bool { return time.Since(c.Ended).Abs() > wastedPeriod }

// Rebuild starts the program, which stops the server. exclude is called just before, and may be nil.
// The error may wrap ErrWasted.
func (j *Rejoin) Rebuild(ctx context.Context, source Source, exclude func() error) error {
	record, err := j.cluster.Read(ctx, j.db.Name)
	if err != nil {
		return err
	}
	source.Full = slices.Contains(record.Diverged, j.site)
	argv := RebuildProgram(j.db, j.site, source)
	wasted := slices.DeleteFunc(record.Wasted, func(c Copy) bool { return c.Site != j.site || c.expired() })
	switch {
	case len(j.db.Rebuild) == 0:
		return fmt.Errorf("databases.%s.rebuild is not set", j.db.Name)
	case errors.Is(j.Err, ErrWasted) && len(wasted) >= maxWasted:
		return j.Err
	case len(wasted) >= maxWasted:
		command := strings.Join(argv, " ")
		if source.Full && j.db.Paired(source.Site) { // no node could tell that an operator has made the copy
			command = FailoverCommand(j.db.Name, source.Site)
		}
		return fmt.Errorf("%w. %w: repair the cause, then run %s", cmp.Or(j.Err, database.ErrRebuild), ErrWasted, command)
	case exclude != nil:
		if err := exclude(); err != nil {
			return err
		}
	}
	j.log.Warn("rebuilding a member", "database", j.db.Name, "site", j.site, "reason", j.Err, "program", argv)
	ctx, stop := supervise.WithStallLimit(context.WithoutCancel(ctx), rebuildTimeout)
	p := &program{stop: stop, started: time.Now(), ended: make(chan struct{})}
	j.program = p
	supervise.Go(ctx, func() error { return j.execute(ctx, p, source, argv) }, func(err error) {
		p.err = err
		stop()
		close(p.ended)
	})
	return nil
}

// execute runs in the goroutine of a program.
func (j *Rejoin) execute(ctx context.Context, p *program, source Source, argv []string) error {
	var logged time.Time
	output, err := j.cluster.Exec(bounded.Program{Argv: argv, Printed: func(line string) {
		p.line.Store(&line)
		if time.Since(logged) > time.Minute {
			logged = time.Now()
			j.log.Info("the rebuild continues", "database", j.db.Name, "site", j.site, "output", line)
		}
	}}, ctx)
	p.took = time.Since(p.started)
	if err == nil {
		j.log.Info("rebuilt a member", "database", j.db.Name, "site", j.site, "output", output)
		return j.recordCopy(ctx, source)
	}
	if p.took > copyTime && !errors.Is(context.Cause(ctx), context.Canceled) {
		j.waste(context.WithoutCancel(ctx), source.Site)
	}
	return fmt.Errorf("%s: %w%s", strings.Join(argv, " "), err, words.Prefix(": ", output))
}

// recordCopy removes the member from Primary.Diverged. It checks the result, because another node can
// change the record at the same time.
func (j *Rejoin) recordCopy(ctx context.Context, source Source) error {
	for source.Full {
		record, err := j.cluster.Read(ctx, j.db.Name)
		if err != nil || record.Site != source.Site || !slices.Contains(record.Diverged, j.site) {
			return err // after another promotion, it is a copy of a former primary
		}
		err = j.cluster.amend(ctx, record.Primary, func(p *Primary) { p.Diverged = including(p.Diverged, j.site, false) })
		if err != nil || !supervise.Sleep(ctx, GuardInterval) {
			return cmp.Or(err, ctx.Err())
		}
	}
	return nil
}

// Progress describes the running program, with the last line that it has printed.
func (j *Rejoin) Progress() string {
	return "rebuild in progress since " + j.program.started.UTC().Format("15:04 UTC") + words.Prefix(": ", *cmp.Or(j.program.line.Load(), new("")))
}

// Ended returns a channel that is closed when the program of the last Rebuild has ended.
func (j *Rejoin) Ended() <-chan struct{} { return j.program.ended }

// Rebuilding reports whether a program runs. If that has ended, it sets Err and Rebuilt.
func (j *Rejoin) Rebuilding() bool {
	p := j.program
	if p == nil {
		return false
	}
	select {
	case <-p.ended:
	default:
		return true
	}
	j.program, j.Err, j.Rebuilt, j.tried, j.next = nil, p.err, p.err == nil, "", time.Time{}
	if p.err != nil {
		j.backoff = min(max(2*j.backoff, RejoinDelay), maxRebuildDelay)
		j.next = time.Now().Add(max(j.backoff, min(p.took, maxRebuildDelay)))
	}
	return false
}

// Stop ends the program, if one runs. That can leave the server stopped.
func (j *Rejoin) Stop() {
	if p := j.program; p != nil {
		p.stop()
		<-p.ended
		j.program = nil
	}
}
