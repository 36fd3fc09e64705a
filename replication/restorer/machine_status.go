package restorer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Boot is the start of a machine for a run. Its times are by the clock of its host.
type Boot struct {
	Started time.Time `json:"started,omitzero"`
	Ready   time.Time `json:"ready,omitzero"`    // zero until its check has passed
	Waiting string    `json:"waiting,omitempty"` // why it is not ready
}

// Export is a recovery point from which a machine reads, because its disks are not copied yet.
type Export struct {
	Run     string             `json:"run"`
	Choice  replication.Choice `json:"choice"`
	Volumes string             `json:"volumes"` // the prefix of their names
	// Machine has the volumes, and may be NAME.before-RUN. It is "" if they were left behind.
	Machine string `json:"machine,omitempty"`
	machine.Copy
	Fault string `json:"fault,omitempty"` // of libvirt. Copy then has the last known values
	// Since is the time of the last progress, or that at which the guest was paused or resumed.
	Since time.Time `json:"since"`
}

// ExportOf returns the export of a run. A machine that is installed and has none needs no store.
func (s Status) ExportOf(run string) (Export, bool) {
	if i := slices.IndexFunc(s.Exports, func(e Export) bool { return e.Run == run }); i >= 0 {
		return s.Exports[i], true
	}
	return Export{}, false
}

// Text describes the machine, such as "reads from vault: 3 GB of 20 GB copied".
func (e Export) Text() string { return words.Clauses(": ", e.state(), e.rawError()) }

// Message returns Text after a subject.
func (e Export) Message(subject string) words.Message {
	return words.Message{Text: subject + " " + e.state(), Error: e.rawError()}
}

func (e Export) rawError() string {
	if e.State == machine.CopyUnavailable {
		return cmp.Or(e.Fault, e.Error)
	}
	return e.Fault
}

func (e Export) state() string {
	store, paused := e.Choice.Store, ""
	if e.Paused {
		paused = "is paused: "
	}
	switch {
	case e.Fault != "":
		return "depends on " + store
	case e.Machine == "":
		return "has left the volumes " + e.Volumes + ".*, which keep a recovery point in " + store + ": delete them"
	case e.State == machine.CopyShutOff:
		return "is shut off, and depends on " + store + " until it has run long enough to copy its disks"
	case e.State == machine.CopyUnflushed:
		return "was started again before the copy from " + store + " was flushed, so blocks can read as zeros"
	case e.State == machine.CopyUnavailable:
		return cmp.Or(paused, "can't be copied: ") + store + " is unavailable"
	case e.State == machine.CopyDamaged:
		return cmp.Or(paused, "can't be copied: ") + "a block of " + e.Disk + " is damaged in " + store
	case e.State == machine.CopyFull:
		return cmp.Or(paused, "can't be copied: ") + "its pool is nearly full"
	case e.Paused:
		return paused + "a read or a write has failed, as when its pool is full"
	case e.Bytes == 0:
		return "reads from " + store
	}
	return fmt.Sprintf("reads from %s: %s of %s copied", store, words.Bytes(float64(e.DoneBytes)), words.Bytes(float64(e.Bytes)))
}

const (
	// resumeTime is the pause of a guest that raises no alarm. After a restart of the node, QEMU needs seconds to connect.
	resumeTime = 10 * time.Second
	stuckTime  = 5 * time.Minute // without progress of a copy
)

// alarm returns the alarm about an export of a place, if it has any.
func (e Export) alarm(s Status, now time.Time) (policy.AlarmStatus, bool) {
	state := e.Message(e.Machine + " on " + s.Node)
	a := policy.AlarmStatus{
		Severity: policy.Critical, Cause: "export/" + s.Dataset + "/" + s.Node + "/" + e.Run, Since: e.Since,
		Reason: state.Text, Error: state.Error,
	}
	switch former := e.Machine != s.Machine && s.Machine != ""; {
	case former && !e.Paused, e.Machine == "":
		return a, false
	case e.State == machine.CopyDamaged:
		a.Code, a.Title = policy.AlarmMachineDamaged, "disk "+e.Disk+" of "+s.Dataset+" has a damaged block"
		a.Remedy, a.Command = "no earlier recovery point there has that block: repair the store", "pharos backup list "+s.Dataset
		if !e.Intact.IsZero() {
			flags := fmt.Sprintf("--at %q", e.Intact.UTC().Format(time.DateTime))
			if !e.Choice.AsOf.IsZero() {
				flags += fmt.Sprintf(" --as-of %q", e.Choice.AsOf.UTC().Format(time.DateTime))
			}
			a.Remedy = fmt.Sprintf("repair the store, or run 'pharos restore --plan PLAN %s' with a single plan whose target is %s: "+
				"all its datasets then return to that time, the latest without this damage", flags, s.Site)
		}
	case e.State == machine.CopyUnflushed:
		a.Code, a.Title = policy.AlarmMachineDamaged, "the disks of "+s.Dataset+" may lack blocks"
		a.Remedy = "shut the machine down, and start it when the status calls it shut off: " + s.Node + " then copies the missing blocks. " +
			"If the guest has found damage meanwhile, restore it again"
	case e.Paused && now.Sub(e.Since) > resumeTime:
		a.Code, a.Title = policy.AlarmMachinePaused, "the guest of "+s.Dataset+" is paused"
		a.Remedy = "fix the cause; " + s.Node + " then resumes the guest by itself"
	case now.Sub(e.Since) > stuckTime:
		a.Code, a.Severity, a.Title = policy.AlarmMachineCopyStuck, policy.Warning, "the disks of "+s.Dataset+" are not being copied"
		a.Remedy = "the machine must run, and its pool needs room; it gets no recovery point until its disks are local"
	default:
		return a, false
	}
	return a, true
}

// Obstacles returns the reasons why a state can't be restored at the place, but for Shortages. They are vital if the restore would fail.
func (s Status) Obstacles(c replication.Choice) []words.Obstacle {
	if c.Machine == nil {
		return append(s.Destination.Obstacles(c), words.Each(s.Unusable, func(cause string) words.Obstacle {
			return words.NewObstacle("the node can't run stop or start ("+cause+")", "install that program, or correct its place").VitalIf(true)
		})...)
	}
	host := cmp.Or(s.Host, &machine.Host{Error: "it has not answered yet"})
	return append(s.KeyObstacles(c), host.Obstacles(s.Machine, *c.Machine, s.Place)...)
}

// Runs reports whether the machine that a restore would replace is running at the place.
func (s Status) Runs() bool {
	return s.Host != nil && slices.ContainsFunc(s.Host.Machines, func(m machine.Identity) bool { return m.Name == s.Machine && m.Running })
}

// Warnings returns the facts that an operator must know before a state is restored at the place.
func (s Status) Warnings(c replication.Choice) []string {
	if c.Machine != nil {
		host := cmp.Or(s.Host, new(machine.Host))
		return append(host.Warnings(*c.Machine, s.Place), host.CopyWarnings()...)
	}
	return s.Destination.Warnings(c)
}

// Shortages returns the memory and the space that hosts lack for all machines together. Each place belongs to the choice with
// its index. A rescue may go on: guests seldom use all of their memory, and they run before their disks are copied.
func Shortages(places []Status, choices []replication.Choice) (all []words.Obstacle) {
	type supply struct{ node, pool string } // memory has no pool
	free, wanted, names := map[supply]uint64{}, map[supply]uint64{}, map[supply][]string{}
	add := func(s Status, at supply, has, needs uint64) {
		free[at], wanted[at], names[at] = has, wanted[at]+needs, append(names[at], s.Dataset)
	}
	for i, s := range places {
		c := choices[i]
		if s.Host == nil || s.Host.Error != "" || c.Machine == nil {
			continue
		}
		// A machine that is replaced gives its memory back.
		if !slices.ContainsFunc(s.Host.Machines, func(m machine.Identity) bool { return m.Name == s.Machine && m.Active }) {
			add(s, supply{node: s.Node}, s.Host.Memory, cmp.Or(s.Place.Memory, c.Machine.Memory))
		}
		if pool, found := s.Host.Pools[s.Place.Pool]; found {
			add(s, supply{s.Node, s.Place.Pool}, pool.Free, uint64(c.Size-c.Holes))
		}
	}
	for _, at := range slices.SortedFunc(maps.Keys(wanted), func(a, b supply) int { return cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.pool, b.pool)) }) {
		where, next := "free in pool "+at.pool, "make room: the disks of former machines stay"
		if at.pool == "" {
			where, next = "of free memory", "stop other machines, or set memory in their places"
		}
		if free[at] < wanted[at] {
			all = append(all, words.NewObstacle(fmt.Sprintf("%s: found %s %s, expected %s for %s",
				at.node, words.Bytes(float64(free[at])), where, words.Bytes(float64(wanted[at])), words.And(names[at])), next))
		}
	}
	return all
}

// inspectHost renews the facts about the hypervisor until ctx ends, while the node has a place for a machine.
func (r *Restorer) inspectHost(ctx context.Context) {
	const timeout = 20 * time.Second
	for ok := true; ok; ok = supervise.Sleep(ctx, inspectEvery) {
		var uri machine.URI
		var pools []string
		r.mu.Lock()
		for _, p := range r.places {
			if m := p.want.dataset.Machine(); m != nil {
				uri, pools = m.Hypervisors[r.cfg.Node], append(pools, p.want.at.Machine.Pool)
			}
		}
		r.mu.Unlock()
		if uri == "" {
			continue
		}
		var host machine.Host
		limited, cancel := context.WithTimeout(ctx, timeout)
		err := withLibvirt(limited, uri, func(_ context.Context, h *machine.Hypervisor) (err error) {
			host, err = machine.Inspect(h, pools...)
			return err
		})
		cancel()
		if err != nil {
			host = machine.Host{Error: shorten(err)}
		}
		r.mu.Lock()
		r.host = &host
		r.mu.Unlock()
	}
}

// formerMachines returns the machines that restores have replaced.
func formerMachines(host *machine.Host, name string) (all []FormerData) {
	for _, m := range cmp.Or(host, new(machine.Host)).Machines {
		if strings.HasPrefix(m.Name, name+formerInfix) {
			all = append(all, FormerData{Path: m.Name})
		}
	}
	slices.SortFunc(all, func(a, b FormerData) int { return cmp.Compare(a.Path, b.Path) })
	return all[:min(len(all), maxFormer)]
}

// Pack returns the places of one node for its report. Only the first has the facts about the host, which are large.
func Pack(places []Status) []Status {
	seen := false
	for i, s := range places {
		if seen {
			places[i].Host = nil
		}
		seen = seen || s.Host != nil
	}
	return places
}

// Unpack reverses Pack.
func Unpack(report []Status) []Status {
	var host *machine.Host
	places := slices.Clone(report)
	for i, s := range places {
		if host = cmp.Or(host, s.Host); s.Machine != "" {
			places[i].Host = host
		}
	}
	return places
}
