package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The channels of the direct messages between voters.
const (
	raftChannel cluster.Channel = 1 + iota
	promotionChannel
)

// promoter runs the voter and the manager of promotions while a database has failover.
type promoter struct {
	node    *Node
	log     *slog.Logger
	dataDir string
	changed chan struct{} // wakes Run after a reload
	disk    fault         // the voter can't save its data

	mu      sync.Mutex // guards the fields below
	cfg     failover.Config
	voter   *register.Voter // nil while they do not run, like manager and stop
	manager *failover.Manager
	stop    context.CancelFunc
}

// failoverPart fails databases over, if this node has the role plan. Other nodes only show the result.
func (n *Node) failoverPart(b *builder) (part, error) {
	n.promoter = &promoter{
		node: n, log: n.log.With("part", "promotion"), dataDir: b.settings.DataDir, cfg: b.settings.Failover, changed: make(chan struct{}, 1),
	}
	p := part{name: "promotion", stopWithin: stopWithin, status: n.addFailovers, metrics: n.failoverMetrics}
	if !b.settings.Node.Roles.Plan {
		return p, nil
	}
	p.run, p.apply = n.promoter.Run, infallible(n.promoter.reconfigure)
	p.report = func() any { return n.promoter.status() }
	p.alarms = func() []policy.AlarmStatus { return append(n.promoter.alarms(), n.failoverAlarms()...) }
	return n.supervised(p), nil
}

// Run starts the voter whenever a database has failover, until ctx ends.
func (p *promoter) Run(ctx context.Context) error {
	for {
		if err := p.vote(ctx); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-p.changed:
		}
	}
}

// vote runs the voter and the manager until either fails, ctx ends or no database has failover.
func (p *promoter) vote(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	cfg := p.config()
	if len(cfg.Databases) == 0 {
		return nil
	}
	voter, err := register.NewVoter(register.Config{Self: cfg.Node, Voters: voterNames(cfg), Dir: p.dataDir}, p.sender(raftChannel), p.log)
	if err != nil {
		return err
	}
	manager := failover.New(cfg, p.node.promotionCluster(voter, p.sender(promotionChannel)), p.log)
	p.setRunning(voter, manager, stop)
	defer p.setRunning(nil, nil, nil)
	group, ctx := supervise.WithContext(ctx)
	group.Go(func() error { return voter.Run(ctx) })
	group.Go(func() error { return manager.Run(ctx) })
	return group.Wait()
}

func (p *promoter) setRunning(voter *register.Voter, manager *failover.Manager, stop context.CancelFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.voter, p.manager, p.stop = voter, manager, stop
	p.applyConfig() // a reload may have come during the start
}

func (p *promoter) reconfigure(s *config.Settings) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cfg = s.Failover
	p.applyConfig()
	signal(p.changed)
}

// applyConfig passes the configuration to a running voter and manager. The caller holds mu.
func (p *promoter) applyConfig() {
	switch {
	case p.voter == nil:
	case len(p.cfg.Databases) == 0:
		p.stop()
	default:
		p.voter.SetVoters(voterNames(p.cfg))
		p.manager.Reconfigure(p.cfg)
	}
}

func voterNames(cfg failover.Config) []policy.NodeID {
	return words.Each(cfg.Voters, func(v failover.Voter) policy.NodeID { return v.Name })
}

func (p *promoter) config() failover.Config {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cfg
}

// running returns nil for both while they do not run.
func (p *promoter) running() (*register.Voter, *failover.Manager) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.voter, p.manager
}

// sender returns the function that sends messages on a channel. It never blocks.
func (p *promoter) sender(channel cluster.Channel) func(policy.NodeID, []byte) {
	return func(to policy.NodeID, message []byte) { p.node.gossip.sendDirect(to, channel, message) }
}

// receive passes a message of another voter on. It never blocks.
func (p *promoter) receive(from policy.NodeID, channel cluster.Channel, message []byte) {
	switch voter, manager := p.running(); {
	case voter == nil:
	case channel == raftChannel:
		voter.Receive(from, message)
	case channel == promotionChannel:
		manager.Receive(from, message)
	}
}

// get returns this node's copy of a register, which is the zero value while its voter does not run.
func (p *promoter) get(name string) register.Register {
	if voter, _ := p.running(); voter != nil {
		return voter.Get(name)
	}
	return register.Register{}
}

// commit changes or reads a register for a run.
func (p *promoter) commit(ctx context.Context, change register.Change) (register.Register, error) {
	voter, _ := p.running()
	if voter == nil {
		return register.Register{}, errors.New("the voter of this node does not run")
	}
	return voter.Commit(ctx, change)
}

// status returns the pairs as this node sees them, nil while its voter does not run.
func (p *promoter) status() []failover.Status {
	voter, manager := p.running()
	if voter == nil {
		return nil
	}
	return failover.WithGroup(manager.Status(), voter.Status())
}

func (p *promoter) alarms() []policy.AlarmStatus {
	var err error
	if voter, _ := p.running(); voter != nil {
		if text := voter.Status().DiskError; text != "" {
			err = errors.New(text)
		}
	}
	p.disk.set(err)
	return p.disk.alarm(policy.AlarmStatus{
		Code: policy.AlarmVoterFailing, Severity: policy.Warning, Cause: "voter",
		Title:  "the node can't vote on the failover of databases",
		Remedy: retryAdvice,
	})
}

// promotionCluster returns the functions that promotions need.
func (n *Node) promotionCluster(voter *register.Voter, send func(policy.NodeID, []byte)) failover.Cluster {
	return failover.Cluster{
		Registers: voter, Members: n.memberCluster(), Leader: func() policy.NodeID { return voter.Status().Leader }, Send: send,
		State: n.decision, Promoted: n.promoted, Reports: n.promotionReports,
	}
}

// promoted makes all nodes answer with a promoted member, and stores the report.
func (n *Node) promoted(ctx context.Context, r failover.Report) error {
	return errors.Join(n.roles.Publish(ctx, r.Database, r.To), n.storeReport(ctx, r))
}

// storeReport stores the report and the audit record of a promotion, unless they exist.
func (n *Node) storeReport(ctx context.Context, r failover.Report) error {
	stored := n.promotionReports(ctx, r.Database)
	if slices.ContainsFunc(stored, func(o failover.Report) bool { return o.ID == r.ID }) {
		return nil
	}
	r.Waits = slices.ContainsFunc(n.promoter.config().Databases, func(d database.Config) bool { return d.Name == r.Database && d.Failover.NeverAlone })
	n.record(ctx, cluster.Record{Who: "machine", What: notify.PromotionKind, Subject: r.Title(), Before: string(r.From), After: string(r.To), Why: string(r.Cause)})
	entry, err := r.Following(stored).Entry()
	if err != nil {
		return err
	}
	return n.storeEntry(ctx, entry, false)
}

func (n *Node) promotionReports(ctx context.Context, database string) []failover.Report {
	entries, _ := n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindPromotion) }) // none while the node stops
	return failover.Reports(entries, database)
}
