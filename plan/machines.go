package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/replication/restorer"
)

// Guest is the part of a Restore that only a virtual machine has.
type Guest struct {
	Name string `json:"name"` // in libvirt
	// Site has the machine at the start of the run. Generation numbers the runs of the machine, without a clock.
	Site       policy.SiteID `json:"site"`
	Generation int           `json:"generation"`
	// Host is the node whose hypervisor had the machine at the fence; "" if no node has reported it.
	Host string `json:"host,omitempty"`
	// Fence is the order for the hypervisors that have the machine, until the promotion.
	Fence fencer.Action `json:"fence,omitempty"`
	// Start is the order for the node of the place. Booted and Ready are its results.
	Start  bool `json:"start,omitempty"`
	Booted bool `json:"booted,omitempty"`
	Ready  bool `json:"ready,omitempty"`
}

func (s Restore) isMachine() bool { return s.Guest.Name != "" }

// machines is the resource of the virtual machines. The resource restores brings their data to the target; this one
// stops and starts them in order. It only writes orders to the record of the run, and reads node reports (ADR 55).
type machines struct {
	*execution
	// due is the last step in which the resources before this one have made their changes. Only then does it give orders.
	due       Step
	stopping  time.Time            // start of the orders of the step fence
	restarted map[string]time.Time // by dataset: the order of a rollback
}

func newMachines(x *execution) resource {
	if !slices.ContainsFunc(x.run.Restores, Restore.isMachine) {
		return nil
	}
	return &machines{execution: x, restarted: map[string]time.Time{}}
}

func (m *machines) action(s Step) *action {
	switch s {
	case StepFence:
		return &action{objects: m.run.RestoredMachines(), check: m.checkStopped, apply: m.stop, revert: m.restart}
	case StepPromote:
		return &action{check: m.checkDefined}
	case StepStart:
		return &action{check: m.checkReady, apply: func(context.Context) error { m.due = StepStart; return nil }}
	case StepProtect:
		return &action{check: m.checkLocal}
	}
	return nil
}

func (m *machines) prefer(_ context.Context, sites []policy.SiteID) []policy.SiteID { return sites }

func (m *machines) close() {}

// RestoredMachines returns the names of the restored datasets that are virtual machines.
func (r *Run) RestoredMachines() []string { return r.restoredIf(Restore.isMachine) }

// guests returns a copy of the restores of the run, and those of its machines, which point into that copy.
func (m *machines) guests() (all []Restore, list []*Restore) {
	all = slices.Clone(m.run.Restores)
	for i := range all {
		if all[i].isMachine() {
			list = append(list, &all[i])
		}
	}
	return all, list
}

// startsAfter reports whether the machine of a dataset needs that of another dataset.
func (m *machines) startsAfter(s, other *Restore) bool {
	return slices.Contains(m.plan.restorable(s.Dataset).Machine().After, other.Dataset)
}

// node returns the node of a machine's place at the target.
func (m *machines) node(s *Restore) string {
	place, _ := m.plan.restorable(s.Dataset).PlaceAt(string(m.run.To))
	return place.Node
}

// nodes returns the nodes of the places of machines.
func (m *machines) nodes(list []*Restore) string {
	return words.And(words.Unique(words.Each(list, m.node)))
}

// checkDefined only adds evidence: the resource restores waits for the definitions.
func (m *machines) checkDefined(context.Context) Condition {
	_, list := m.guests()
	return Condition{Met: true, Text: fmt.Sprintf("%s %s defined at %s", words.And(m.run.RestoredMachines()), words.Plural(len(list), "is", "are"), m.nodes(list))}
}

// checkReady is met if all machines have been ready. It orders the start of each when those of its key after are.
func (m *machines) checkReady(ctx context.Context) Condition {
	status, err := m.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	all, list := m.guests()
	if m.due != StepStart && slices.ContainsFunc(list, func(s *Restore) bool { return !s.Guest.Ready }) {
		return Condition{Text: "the machines are not started", Change: "start " + words.Join(m.startOrder(), ", ")}
	}
	var reasons []words.Message
	progressed := false
	for _, s := range list {
		if task := m.task(*s); task != nil && task.Boot != nil && !s.Guest.Ready {
			s.Guest.Booted, s.Guest.Ready = true, !task.Boot.Ready.IsZero()
			progressed = progressed || s.Guest.Ready
		}
	}
	for _, s := range list {
		waits := slices.ContainsFunc(list, func(o *Restore) bool { return m.startsAfter(s, o) && !o.Guest.Ready })
		s.Guest.Start = s.Guest.Start || !waits
		if s.Guest.Start && !s.Guest.Ready {
			reasons = append(reasons, m.unready(s, status))
		}
	}
	ready := slices.DeleteFunc(slices.Clone(list), func(s *Restore) bool { return !s.Guest.Ready })
	count := fmt.Sprintf("%d of %s %s ready at %s", len(ready), words.Count(len(list), "machine"), words.Plural(cmp.Or(len(ready), len(list)), "is", "are"), m.nodes(list))
	if len(ready) < len(list) {
		c := unmet(preceded(count, reasons), "", "")
		c.restores, c.progressed = all, progressed
		return c
	}
	return Condition{Met: true, Text: fmt.Sprintf("%s (%s)%s", count, words.Join(m.startOrder(), ", "), m.dependence(list)), restores: all}
}

// unready returns the reason why a machine whose start is ordered is not ready.
func (m *machines) unready(s *Restore, status policy.Status) words.Message {
	node, task := m.node(s), m.task(*s)
	switch export, depends := m.export(*s); {
	case !reachable(status, node):
		return unreachableNode(node).Of(s.Dataset)
	case task != nil && task.Error != "":
		return words.Message{Text: s.Dataset + " does not start", Error: words.OneLine(task.Error)}
	case task == nil || task.Boot == nil:
		return words.Plainf("%s: node %s has not started it yet", s.Dataset, node)
	case depends && export.Error != "":
		return export.Message(s.Dataset)
	}
	return words.Plain(words.OneLine(task.Boot.Waiting)).Of(s.Dataset + " has started")
}

// dependence names the stores from which machines still read, or is "".
func (m *machines) dependence(list []*Restore) string {
	var stores []string
	for _, s := range list {
		if _, depends := m.export(*s); depends {
			stores = append(stores, s.Store)
		}
	}
	if len(stores) == 0 {
		return ""
	}
	return fmt.Sprintf("; %s from %s until %s disks are copied", words.Plural(len(list), "it reads", "they read"), words.And(words.Unique(stores)), words.Plural(len(list), "its", "their"))
}

// startOrder returns the datasets of the machines, each after those of its key after.
func (m *machines) startOrder() (names []string) {
	_, list := m.guests()
	var add func(s *Restore)
	add = func(s *Restore) { // the configuration has no cycles
		if slices.Contains(names, s.Dataset) {
			return
		}
		for _, other := range list {
			if m.startsAfter(s, other) {
				add(other)
			}
		}
		names = append(names, s.Dataset)
	}
	for _, s := range list {
		add(s)
	}
	return names
}

// export returns the recovery point from which a restored machine reads, and whether there is any.
func (x *execution) export(s Restore) (restorer.Export, bool) {
	at, _ := x.place(x.plan.restorable(s.Dataset))
	return at.ExportOf(x.run.ID)
}

// copiesDisks reports whether a restore of this or an earlier run is a machine whose disks are not known to be local.
func (x *execution) copiesDisks(s Restore) bool {
	if !s.isMachine() || !slices.Contains(x.run.restoredNames(), s.Dataset) {
		at, _ := x.place(x.plan.restorable(s.Dataset))
		return readsFromStore(at)
	}
	task := x.task(s)
	_, depends := x.export(s)
	return depends || task == nil || task.Phase != restorer.Installed
}

// readsFromStore reports whether the machine of a place depends on a recovery point.
func readsFromStore(at restorer.Status) bool {
	return slices.ContainsFunc(at.Exports, func(e restorer.Export) bool { return e.Machine == at.Machine })
}

// checkLocal is met if no machine needs the store any longer.
func (m *machines) checkLocal(context.Context) Condition {
	_, list := m.guests()
	var reasons []words.Message
	for _, s := range list {
		switch export, depends := m.export(*s); {
		case m.owns == nil:
			return Condition{Text: "the disks are not copied"}
		case depends:
			reasons = append(reasons, export.Message(s.Dataset))
		case m.copiesDisks(*s):
			reasons = append(reasons, words.Plainf("%s: node %s does not report its disks", s.Dataset, m.node(s)))
		}
	}
	return unmet(reasons, "all disks are local", "")
}
