package serial

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
)

// Node has the functions that connect a Publisher to its node.
type Node struct {
	View func(context.Context) (View, error)
	// Store writes entries to disk, and then passes them to the replica. It returns when the disk has answered.
	Store func(context.Context, []policy.Entry) error
	// Serve returns once DNS is answered with these serials, by zone.
	Serve func(context.Context, map[string]uint32) error
}

// View is the state of a node at one moment. With an entry and answers from different moments, a node
// would write versions with outdated answers.
type View struct {
	Cluster     Cluster // without the report of this node
	CannotStore bool
	Entries     []policy.Entry // of policy.KindSerial
	Config      transfer.Config
	Zones       map[string]*zones.Zone // of Config, as they are served; nil if queries get SERVFAIL
	Revision    *policy.Revision       // nil while the node waits for peers
}

const (
	checkInterval = time.Second // between two steps without an event, to notice a failing disk
	maxQueries    = 256         // to secondaries, at the same time
)

// Publisher writes the versions of the zones with secondaries, and offers them for transfers. It runs
// beside the decision, which never waits for it.
type Publisher struct {
	node    Node
	primary *transfer.Primary
	clock   func() time.Time
	log     *slog.Logger
	wake    chan struct{}
	queries chan struct{} // a semaphore

	// Used by the goroutine of Run only.
	tasks   sync.WaitGroup // queries and writes
	sources map[string]*source
	serials map[string]uint32 // in answers

	mu      sync.Mutex
	rules   map[string]*Zone // also of zones that have lost their secondaries: a write may be under way
	names   []string         // of the zones with secondaries, sorted
	written []policy.Entry   // stored or rejected since the last step
	cluster Cluster
	config  transfer.Config
}

// source has the inputs of the rules for a zone, so that only changed ones are computed again.
type source struct {
	zone     *zones.Zone
	revision *policy.Revision
	content  *transfer.Content // the last that could be made
	current  bool              // content is that of zone and revision
	// recent has the contents before it that differ only in TXT values, the oldest first. During a
	// flood of updates, each version is outdated before it is stored. Secondaries must still get
	// its addresses.
	recent  []*transfer.Content
	offered *transfer.Content // at the last step; nil if transfers are refused
	written *transfer.Content // of the last version of this node, which a slow disk can outdate
	stamp   policy.Stamp
	newest  Version
}

// maxRecent covers a second of updates at three nodes.
const maxRecent = 64

// NewPublisher returns a Publisher that does nothing until Run and Wake are called.
func NewPublisher(node Node, primary *transfer.Primary, clock func() time.Time, log *slog.Logger) *Publisher {
	return &Publisher{
		node: node, primary: primary, clock: clock, log: log,
		wake: make(chan struct{}, 1), queries: make(chan struct{}, maxQueries), rules: map[string]*Zone{},
	}
}

// Wake causes a step soon. It must be called after a change of the view, and does not block.
func (p *Publisher) Wake() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// Run makes steps until ctx ends or the node stops.
func (p *Publisher) Run(ctx context.Context) {
	defer p.tasks.Wait()
	var timer <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
		case <-timer:
		}
		p.finishWrites()
		v, err := p.node.View(ctx)
		if err != nil {
			continue // the node stops
		}
		p.updateSources(v)
		effects, wake := p.step(v)
		p.carryOut(ctx, effects)
		if timer = nil; v.Config.Enabled() {
			timer = time.After(wake)
		}
	}
}

// updateSources computes the content and the newest version of each zone.
func (p *Publisher) updateSources(v View) {
	entries := make(map[string]policy.Entry, len(v.Entries))
	for _, e := range v.Entries {
		entries[e.Key] = e
	}
	sources := make(map[string]*source, len(v.Config.Zones))
	for name := range v.Config.Zones {
		s := p.sources[name]
		if s == nil {
			s = &source{}
		}
		if e := entries[name]; e.Stamp != s.stamp {
			s.stamp, s.newest = e.Stamp, VersionOf(e)
		}
		if err := s.update(v.Zones[name], v.Revision); err != nil {
			p.log.Warn("the zone can't be transferred", "zone", name, "error", err)
		}
		sources[name] = s
	}
	p.sources = sources
}

func (s *source) update(z *zones.Zone, r *policy.Revision) error {
	if z == s.zone && r == s.revision {
		return nil
	}
	s.zone, s.revision, s.current = z, r, false
	if z == nil || r == nil {
		return nil
	}
	content, err := transfer.NewContent(z, r, s.content)
	if err != nil {
		return err
	}
	switch {
	case s.content == nil || !content.SameExceptTexts(s.content):
		s.recent = nil
	case content.Digest() != s.content.Digest():
		s.recent = append(s.recent[max(0, len(s.recent)-maxRecent+1):], s.content)
	}
	s.content, s.current = content, true
	return nil
}

// selectOffer sets the content to transfer, and changes fx if that is a recent content.
func (s *source) selectOffer(fx *Effects) {
	former := slices.Concat(s.recent, []*transfer.Content{s.offered, s.written})
	if fx.Write.Number != 0 {
		s.written = s.content
	}
	i := slices.IndexFunc(former, func(c *transfer.Content) bool {
		return c != nil && c.Digest() == s.newest.Digest && c.SameExceptTexts(s.content)
	})
	switch {
	case fx.Transfer:
		s.offered, s.recent, s.written = s.content, nil, nil
	case s.current && i >= 0:
		s.offered = former[i]
		fx.Transfer, fx.Serial = true, s.newest.Serial()
	default:
		s.offered = nil
	}
}

// identify returns the content for the rules. It has no digest if the zone can't be transferred.
func (s *source) identify() (c Content) {
	if s.zone != nil {
		c.FileSerial = s.zone.Serial()
	}
	if s.current {
		c.Digest, c.Answers = s.content.Digest(), s.content.Answers()
	}
	return c
}

// step applies the rules to all zones, and returns their effects and the time until the next step.
func (p *Publisher) step(v View) (map[string]Effects, time.Duration) {
	own := Report{CannotStore: v.CannotStore, NoQuorum: !v.Cluster.Quorum, Zones: map[string]uint32{}, Rejecting: p.rejecting(v.Config)}
	v.Cluster.Reports[v.Cluster.Self] = own
	effects, now, wake := map[string]Effects{}, p.clock(), checkInterval
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range p.names {
		if p.sources[name] == nil {
			p.rules[name].SetSecondaries(nil, now) // if they return, they must be asked first
		}
	}
	for name, s := range p.sources {
		if p.rules[name] == nil {
			p.rules[name] = NewZone(name, p.cluster.Orders) // of the last step
		}
		if s.current {
			own.Zones[name] = 0
		}
		p.rules[name].SetSecondaries(secondariesOf(v.Config.Zones[name]), now)
		fx := p.rules[name].Step(v.Cluster, s.newest, s.identify(), now)
		s.selectOffer(&fx)
		if fx.Transfer {
			own.Zones[name] = fx.Serial
		}
		if !fx.Wake.IsZero() {
			wake = min(wake, fx.Wake.Sub(now))
		}
		effects[name] = fx
	}
	p.names, p.cluster, p.config = slices.Sorted(maps.Keys(p.sources)), v.Cluster, v.Config
	return effects, wake
}

// rejecting returns Report.Rejecting.
func (p *Publisher) rejecting(cfg transfer.Config) (list []netip.AddrPort) {
	for zone, providers := range cfg.Zones {
		for _, s := range secondariesOf(providers) {
			if !slices.Contains(list, s.Server) && p.primary.RejectsNotify(zone, s.Server) {
				list = append(list, s.Server)
			}
		}
	}
	slices.SortFunc(list, netip.AddrPort.Compare)
	return list
}

func secondariesOf(providers []*transfer.Secondary) (list []Secondary) {
	for _, provider := range providers {
		for _, server := range provider.Addresses {
			list = append(list, Secondary{provider.Name, server})
		}
	}
	return list
}

// carryOut offers a version before DNS has its serial, and sends NOTIFY after that. So each request of
// a secondary finds the version that the message before has announced.
func (p *Publisher) carryOut(ctx context.Context, effects map[string]Effects) {
	serials := make(map[string]uint32, len(effects))
	var entries []policy.Entry
	for name, fx := range effects {
		if fx.Write.Number != 0 {
			entries = append(entries, fx.Write.Entry(name))
		}
	}
	if len(entries) > 0 {
		p.tasks.Go(func() { p.store(ctx, entries) })
	}
	for name, fx := range effects {
		s := p.sources[name]
		serials[name] = fx.Serial
		if fx.Transfer {
			p.primary.Offer(s.offered, fx.Serial)
		} else {
			p.primary.Refuse(name)
		}
		newest := s.newest
		for _, id := range fx.Ask {
			p.tasks.Go(func() { p.ask(ctx, name, id, newest) })
		}
	}
	if !maps.Equal(serials, p.serials) && p.node.Serve(ctx, serials) == nil {
		p.serials = serials
	}
	for name, fx := range effects {
		if fx.Transfer {
			p.primary.Notify(name)
		}
	}
}

func (p *Publisher) store(ctx context.Context, entries []policy.Entry) {
	err := p.node.Store(ctx, entries)
	defer p.Wake()
	for _, e := range entries {
		if err == nil {
			p.log.Info("new version for secondaries", "zone", e.Key, "serial", uint32(e.Rank))
		} else if ctx.Err() == nil {
			p.log.Error("can't store the new version for secondaries", "zone", e.Key, "error", err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.written = append(p.written, entries...)
}

// finishWrites passes the ended writes to the rules. It must precede the view: with a view that lacks
// its entry, a content would get a second serial.
func (p *Publisher) finishWrites() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.written {
		p.rules[e.Key].Stored()
	}
	p.written = nil
}

// ask passes the serial of a secondary to the rules, unless ctx ends first.
func (p *Publisher) ask(ctx context.Context, zone string, id Secondary, newest Version) {
	select {
	case p.queries <- struct{}{}:
		defer func() { <-p.queries }()
	case <-ctx.Done():
		return
	}
	serial, err := ask(ctx, id.Server, zone, newest)
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		p.primary.Observed(zone, id.Server, serial)
	} else {
		// It may lack the zone, so it counts as behind. BIND drops a NOTIFY that follows a refused transfer.
		p.primary.Observed(zone, id.Server, newest.Serial()-1)
	}
	defer p.Wake()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules[zone].Answered(id, serial, err, p.clock())
}

// Report returns the section of this node in its node report.
func (p *Publisher) Report() Report {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cluster.Reports[p.cluster.Self]
}

// Status returns the state of all zones with secondaries, sorted by name.
func (p *Publisher) Status() []Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := make([]Status, len(p.names))
	for i, name := range p.names {
		list[i] = p.status(name)
	}
	return list
}

// Check asks the secondaries of a zone for their serials, and returns its state. It returns nil if the
// zone has no secondaries.
func (p *Publisher) Check(ctx context.Context, zone string) *Status {
	p.mu.Lock()
	rules, providers := p.rules[zone], p.config.Zones[zone]
	if len(providers) == 0 {
		p.mu.Unlock()
		return nil
	}
	newest := rules.newest
	p.mu.Unlock()
	var asking sync.WaitGroup
	for _, id := range secondariesOf(providers) {
		asking.Go(func() { p.ask(ctx, zone, id, newest) })
	}
	asking.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return new(p.status(zone))
}

// status adds the failed requests of secondaries to the state of a zone. The caller holds mu.
func (p *Publisher) status(zone string) Status {
	st := p.rules[zone].status(p.cluster)
	for i := range st.Secondaries {
		s := &st.Secondaries[i]
		if failure, failed := p.primary.LastFailure(zone, s.Server.Addr()); failed && s.State != InSync {
			s.Reason, s.Advice = failure.Reason.Text(), cmp.Or(p.advice(zone, s.Secondary, failure.Reason), s.Advice)
		}
		answers := s.State == InSync || s.State == Behind
		if answers && p.primary.RejectsNotify(zone, s.Server) && p.cluster.allRejected(zone, s.Server) {
			s.RejectsNotify = true
			s.Advice = fmt.Sprintf("let %s accept NOTIFY from the source addresses of the nodes, which its log shows", s.Address())
		}
	}
	return st
}

// advice returns the next step after a failed request of a secondary; "" if there is no specific one.
func (p *Publisher) advice(zone string, s Secondary, reason transfer.Reason) string {
	file := "tsig_file"
	for _, provider := range p.config.Zones[zone] {
		if provider.Name == s.Name && provider.KeyFile != "" {
			file = filepath.Base(provider.KeyFile)
		}
	}
	return map[transfer.Reason]string{
		transfer.Unsigned:       fmt.Sprintf("configure the key in %s at %s", file, s.Address()),
		transfer.WrongKey:       fmt.Sprintf("compare the name and algorithm in %s with those configured at %s", file, s.Address()),
		transfer.WrongSignature: fmt.Sprintf("compare the secret in %s with the one configured at %s", file, s.Address()),
		transfer.WrongTime:      fmt.Sprintf("compare the clocks of the nodes and of %s", s.Address()),
		transfer.KeyUnread:      fmt.Sprintf("restore %s on this node", file),
	}[reason]
}
