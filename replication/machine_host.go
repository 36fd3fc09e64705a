package replication

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Survey lists the machines of a node's hypervisor. The nodes exchange it to find the host of each machine.
type Survey struct {
	Machines map[string]machine.Presence `json:"machines,omitempty"` // those of datasets
	Others   []string                    `json:"others,omitempty"`   // the names of some of the rest
	Error    string                      `json:"error,omitempty"`    // why the lists are unknown
}

const (
	surveyInterval = time.Second
	surveyTimeout  = 20 * time.Second
	// SurveyLife is the age at which the survey of another node no longer counts: its host may have failed.
	SurveyLife = 15 * time.Second
	// settleTime is the time in which the surveys of all nodes show a migration.
	settleTime   = 5 * time.Second
	undoInterval = 5 * time.Second
	mostOthers   = 500
)

// surveys has the latest Survey of each node.
type surveys struct {
	began    time.Time
	byNode   atomic.Pointer[map[string]Survey]
	replaced atomic.Pointer[[]string] // see SetReplaced
}

// SetReplaced names the datasets whose machine on this node a run has restored elsewhere. They are not read, although the
// direction changes only in the step protect.
func (r *Replicator) SetReplaced(datasets []string) { r.surveys.replaced.Store(&datasets) }

// checkCurrent returns an error if the machine of this node is replaced. Its recovery points would hide the missed RPO.
func (j *job) checkCurrent() error {
	if all := j.surveys.replaced.Load(); all != nil && slices.Contains(*all, j.dataset.Name) {
		return errors.New("a run has replaced this machine: the restored one gets recovery points from its step protect on")
	}
	return nil
}

func (s *surveys) all() map[string]Survey {
	if all := s.byNode.Load(); all != nil {
		return *all
	}
	return nil
}

// OwnSurvey returns nil if this node has no hypervisor, or no dataset is a machine.
func (r *Replicator) OwnSurvey() *Survey {
	if s, made := r.surveys.all()[r.config().Node]; made {
		return &s
	}
	return nil
}

// hypervisor returns that of this node, or "" if it has none or needs none.
func (c Config) hypervisor() machine.URI {
	for _, d := range c.Datasets {
		if m := d.Machine(); m != nil {
			return m.Hypervisors[c.Node]
		}
	}
	return ""
}

// machineNames returns the machines of all datasets, or nil if this node has no hypervisor.
func (c Config) machineNames() (names []string) {
	for _, d := range c.Datasets {
		if m := d.Machine(); m != nil && m.Hypervisors[c.Node] != "" {
			names = append(names, m.Name)
		}
	}
	return words.Unique(names)
}

func (c Config) hasMachine(name string) bool {
	return slices.ContainsFunc(c.Datasets, func(d Dataset) bool { return d.storesMachine(name) })
}

// storesMachine reports whether the source of a dataset has this name in libvirt, or is a pattern that matches it.
func (d Dataset) storesMachine(name string) bool {
	m := d.Machine()
	return m != nil && (m.Name == name || m.matches(name))
}

// watchHypervisor renews the surveys and undoes interrupted backups, until ctx ends.
func (r *Replicator) watchHypervisor(ctx context.Context, cfg Config) {
	if cfg.hypervisor() == "" {
		r.surveys.byNode.Store(nil)
		return
	}
	defer start(ctx, func(ctx context.Context) { r.undoInterrupted(ctx, cfg) })()
	publish := func(own Survey) {
		all := map[string]Survey{cfg.Node: own}
		if others := r.trust.cluster.Surveys; others != nil {
			maps.Copy(all, others())
		}
		if ctx.Err() == nil {
			r.surveys.byNode.Store(&all)
		}
	}
	for {
		err := repeatSurvey(ctx, cfg, publish)
		publish(Survey{Error: err.Error()})
		if !supervise.Sleep(ctx, surveyInterval) {
			return
		}
	}
}

func (r *Replicator) undoInterrupted(ctx context.Context, cfg Config) {
	for failed := false; ctx.Err() == nil; supervise.Sleep(ctx, undoInterval) {
		err := machine.UndoInterrupted(ctx, cfg.hypervisor(), cfg.ScratchFolder())
		if err != nil && !failed && ctx.Err() == nil {
			r.log.Warn("can't clean up after the backup of a machine yet", "error", err)
		}
		failed = err != nil
	}
}

// repeatSurvey publishes surveys until ctx ends or the connection fails.
func repeatSurvey(ctx context.Context, cfg Config, publish func(Survey)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(surveyTimeout, cancel)
	defer timeout.Stop()
	h, err := machine.Connect(ctx, cfg.hypervisor())
	if err != nil {
		return err
	}
	defer h.Close()
	for {
		s, err := makeSurvey(h, cfg.hasMachine)
		if err != nil {
			return fmt.Errorf("libvirt does not answer: %w", err)
		}
		publish(s)
		timeout.Reset(surveyTimeout)
		if !supervise.Sleep(ctx, surveyInterval) {
			return ctx.Err()
		}
	}
}

func makeSurvey(h *machine.Hypervisor, wanted func(name string) bool) (Survey, error) {
	names, err := h.Names()
	slices.Sort(names) // a report is sent when it changes
	s := Survey{Machines: map[string]machine.Presence{}}
	for _, name := range names {
		if wanted(name) && err == nil {
			s.Machines[name], err = h.Presence(name)
		} else if len(s.Others) < mostOthers {
			s.Others = append(s.Others, name)
		}
	}
	return s, err
}

// whereabouts has the nodes of a machine's site, by the presence of the machine.
type whereabouts struct {
	name    string
	pattern string // see Machine.Pattern
	with    map[machine.Presence][]string
	silent  []string // without a survey
	surveys map[string]Survey
	left    string // the node that the machine was seen to leave, or ""
	strayed string // another hypervisor of the site on which it runs, although the dataset names a node; or ""
}

// locate compares the surveys of the nodes that may have a machine.
func locate(name string, nodes []string, surveys map[string]Survey) whereabouts {
	w := whereabouts{name: name, with: map[machine.Presence][]string{}, surveys: surveys}
	for _, node := range nodes {
		if s, made := surveys[node]; !made || s.Error != "" {
			w.silent = append(w.silent, node)
		} else {
			w.with[s.Machines[name]] = append(w.with[s.Machines[name]], node)
		}
	}
	return w
}

// host returns the node that has the machine, or "". last is the former result. A definition that a migration has left
// behind may have old disks, so a machine that does not run counts only there, or if all other nodes lack it.
func (w whereabouts) host(last string) string {
	active := w.with[machine.Active]
	stopped := slices.DeleteFunc(slices.Clone(w.with[machine.Stopped]), func(node string) bool { return node == w.left })
	switch {
	case len(active) == 1:
		return active[0]
	case len(active) > 1, w.strayed != "":
		return ""
	case slices.Contains(stopped, last):
		return last
	case len(stopped) == 1 && len(w.silent) == 0:
		return stopped[0]
	}
	return ""
}

// gone reports whether all hypervisors have answered, and none has the machine.
func (w whereabouts) gone() bool {
	onlyAbsent := len(w.with) == 1 && len(w.with[machine.Absent]) > 0
	return onlyAbsent && len(w.silent) == 0 && w.strayed == ""
}

// problem returns the reason why the machine has no host. It is a BlockedError if an operator must act.
func (w whereabouts) problem() error {
	active, stopped, moving := w.with[machine.Active], w.with[machine.Stopped], w.with[machine.Moving]
	blocked := func(format string, args ...any) error {
		return &objects.BlockedError{Reason: fmt.Sprintf(format, args...)}
	}
	switch {
	case len(active) > 1:
		return blocked("the machine %s runs on %s: shut down or rename all but one", w.name, words.And(active))
	case w.strayed != "":
		return blocked("the machine %s runs on %s: move it back, or replace from.node by from.site", w.name, w.strayed)
	case len(stopped) > 1:
		return blocked("the machine %s is defined on %s, and runs on none: start the right one, or undefine the others", w.name, words.And(stopped))
	case len(w.silent) > 0:
		node := w.silent[0]
		if reason := w.surveys[node].Error; reason != "" {
			return fmt.Errorf("the machine %s may be on %s: %s", w.name, node, reason)
		}
		return fmt.Errorf("the machine %s may be on %s, which is unreachable", w.name, node)
	case len(moving)+len(stopped) > 0:
		return fmt.Errorf("the machine %s is migrating from %s, or has left it: start it there, or give its new host a node in from.site",
			w.name, words.Or(slices.Concat(moving, stopped)))
	}
	if w.pattern != "" {
		return blocked("the machine %s is no longer on %s: if it is gone for good, add %q to from.machine of %s", w.name, words.Or(w.with[machine.Absent]), "!"+w.name, w.pattern)
	}
	var names []string
	for _, node := range w.with[machine.Absent] {
		names = slices.AppendSeq(append(names, w.surveys[node].Others...), maps.Keys(w.surveys[node].Machines))
	}
	return blocked("there is no machine %s on %s: %s", w.name, words.Or(w.with[machine.Absent]), SimilarMachines(w.name, names))
}

// SimilarMachines returns the advice for the name of a machine that is not among the known names.
func SimilarMachines(name string, known []string) string {
	const most = 3
	known = slices.Compact(slices.Sorted(slices.Values(known)))
	similar := slices.DeleteFunc(slices.Clone(known), func(other string) bool {
		return words.Suggest(name, []string{other}) == "" && !strings.Contains(other, name)
	})
	if len(similar) == 0 {
		return "define it, or set from.machine to a name in 'virsh list --all'"
	}
	best := words.Suggest(name, similar)
	if i := slices.Index(similar, best); i > 0 {
		similar[0], similar[i] = best, similar[0]
	}
	return "did you mean " + words.Or(similar[:min(most, len(similar))]) + "?"
}

// findHost returns the node that must read the machine of a job, or else "" and the whereabouts with the reason.
func (j *job) findHost() (string, whereabouts) {
	d, _ := j.dataset.directed(j.direction().Source) // runs report an unknown site
	var nodes []string
	for _, n := range j.cfg.Nodes {
		if d.reaches(n.Name, n.Site) {
			nodes = append(nodes, n.Name)
		}
	}
	j.mu.Lock()
	known := j.state.Machine
	j.mu.Unlock()
	last := known.Host
	if place, has := d.PlaceAt(d.Source.Site); has && last != "" && !slices.Contains(nodes, last) { // a plan has moved it
		last = place.Node
	}
	w := locate(d.Machine().Name, nodes, j.surveys.all())
	w.pattern = d.Machine().Pattern
	w.strayed = j.cfg.strayHost(d, w.surveys)
	if known.Left {
		w.left = known.Host
	}
	return w.host(last), w
}

// strayHost returns another hypervisor of the site that runs the machine of a dataset with from.node, or "". A machine of
// that name that is the source of another dataset does not count.
func (c Config) strayHost(d Dataset, surveys map[string]Survey) string {
	name := d.Machine().Name
	for _, n := range c.Nodes {
		if n.Site != d.Source.Site || d.reaches(n.Name, n.Site) || surveys[n.Name].Machines[name] != machine.Active {
			continue
		}
		if !slices.ContainsFunc(c.Datasets, func(o Dataset) bool {
			return o.Name != d.Name && o.storesMachine(name) && o.mayCopy(o.Targets[0], n.Name, n.Site)
		}) {
			return n.Name
		}
	}
	return ""
}

// leavesMachine reports whether another node must own the dataset. Without a host, any node reports the problem, but only
// after the first surveys had time to arrive.
func (j *job) leavesMachine() bool {
	if !j.dataset.traits().onHypervisor {
		return false
	}
	host, w := j.findHost()
	if host == "" {
		return len(w.silent) > 0 && time.Since(j.surveys.began) < SurveyLife
	}
	return host != j.cfg.Node
}

// awaitHost returns nil when this node has the machine, or the reason why no node has it.
func (j *job) awaitHost(ctx context.Context) error {
	for began := time.Now(); ; {
		host, w := j.findHost()
		if host == j.cfg.Node {
			return nil
		}
		if host == "" && time.Since(began) > settleTime {
			return w.problem()
		}
		if !supervise.Sleep(ctx, surveyInterval/4) { // another host gets the lease meanwhile
			return ctx.Err()
		}
	}
}

// watchHost follows the machine for the owner of a job, until ctx ends. A run becomes due when a machine is found that
// the last run has missed, and when it runs twice.
func (j *job) watchHost(ctx context.Context) {
	var twice time.Time // since when
	for ; ctx.Err() == nil; supervise.Sleep(ctx, surveyInterval) {
		host, w := j.findHost()
		if len(w.with[machine.Active]) < 2 {
			twice = time.Now()
		}
		s := j.status()
		gone := w.strayed != "" || slices.Contains(w.with[machine.Moving], s.Machine.Host)
		if gone && host == "" && !s.Machine.Left {
			j.report(func(s *State) { s.Machine.Left = true })
		}
		found := host == j.cfg.Node
		foundAgain := found && s.Unlocated
		runsTwice := time.Since(twice) > settleTime
		switch {
		case host != "" && !found:
			j.poke() // the renewal gives up the lease
		case foundAgain, !s.Unlocated && runsTwice:
			j.report(func(s *State) {
				if j.active == nil {
					s.Condition, s.Unlocated = Waiting, !found
				}
			})
			j.wake()
		case found && (s.Machine.Host != host || s.Machine.Left):
			j.report(func(s *State) { s.Machine.Host, s.Machine.Left = host, false })
		}
	}
}

// awaitTurn waits between two reads of the lease by a node that lacks the source. A site can have many hypervisors, so
// those without the machine read it seldom.
func (j *job) awaitTurn(ctx context.Context) error {
	m := j.dataset.Machine()
	if m == nil {
		supervise.Sleep(ctx, sourceInterval)
		return ctx.Err()
	}
	for began := time.Now(); ; {
		if !supervise.Sleep(ctx, surveyInterval/4) {
			return ctx.Err()
		}
		interval := sourceInterval
		if j.surveys.all()[j.cfg.Node].Machines[m.Name] == machine.Absent {
			interval = repeatOpen
		}
		if time.Since(began) >= interval || !j.lacksSource(j.direction()) {
			return nil
		}
	}
}
