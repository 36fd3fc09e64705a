package node

import (
	"cmp"
	"context"
	"os"
	"slices"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	restoreInterval = 200 * time.Millisecond // between two readings of the runs
	// restoreGrace is the time after a start in which other nodes may not have been found yet.
	restoreGrace = 3 * time.Second
)

// restorePart restores datasets to the places of this node for runs of plans, if it has the role replicate. It also
// keeps retention from deleting the states that runs have chosen. Other nodes only show the places.
func (n *Node) restorePart(b *builder) (part, error) {
	r := restorer.New(n.replicator.Config(), func() { signal(n.reportNow) }, n.log.With("part", "restore"))
	n.restorer = r
	p := part{
		name:   "restore",
		apply:  infallible(func(*config.Settings) { r.Reconfigure(n.replicator.Config()) }), // replicatePart comes first
		status: func(s *api.Status) { s.Places = n.places() },
	}
	if b.settings.Node.Roles.Replicate {
		p.run, p.stopWithin = n.restore, stopWithin
		p.capabilities = restoreCapabilities(b.settings.Replication, os.Geteuid() == 0)
		p.report = func() any { return restorer.Pack(r.Status()) }
		p.alarms = func() []policy.AlarmStatus { return restorer.Alarms(r.Status()) }
		p.metrics = func(out scrape) { restoreMetrics(r.Status(), out) }
	}
	return n.supervised(p), nil
}

const trialsName = "trials"

// trialsPart tells the other nodes which states the runs and dry runs of this node want to see opened.
func (n *Node) trialsPart(b *builder) (part, error) {
	n.trials = &restorer.Asker{Places: n.places, Changed: func() { signal(n.reportNow) }}
	p := part{name: trialsName}
	if b.settings.Node.Roles.Plan {
		p.report = func() any { return n.trials.Open() }
	}
	return p, nil
}

// openTrials returns those of all nodes.
func (n *Node) openTrials() []restorer.Trial {
	all := n.trials.Open()
	for _, from := range n.reports.sections[[]restorer.Trial](trialsName) {
		all = append(all, from.Value...)
	}
	return all
}

// restoreCapabilities returns OwnerCapabilities if the node has a place for files. For a database, root also needs to
// start and end a server as the owner of the data directory. Any other user must be that owner.
func restoreCapabilities(c replication.Config, root bool) (need []cap.Value) {
	for _, d := range c.Datasets {
		switch at, there := d.PlaceAt(c.Site); {
		case !there || at.Node != c.Node || d.Machine() != nil:
		case d.DatabaseName() == "":
			need = OwnerCapabilities
		case root:
			return slices.Concat(OwnerCapabilities, []cap.Value{cap.SETUID, cap.SETGID, cap.KILL})
		}
	}
	return need
}

// restore runs the restorer, and passes it the tasks of the runs, until ctx ends.
func (n *Node) restore(ctx context.Context) error {
	all, ctx := supervise.WithContext(ctx)
	all.Go(func() error { return n.restorer.Run(ctx) }) // at once: a crash may have left a path without data
	all.Go(func() error {
		select {
		case <-n.loop.startupDone:
		case <-ctx.Done():
			return nil
		}
		started := time.Now()
		return every(ctx, restoreInterval, func() { n.setRestores(ctx, time.Since(started) > restoreGrace) })
	})
	return all.Wait()
}

func (n *Node) setRestores(ctx context.Context, settled bool) {
	set := n.state().running.settings
	if !slices.ContainsFunc(set.Replication.Datasets, func(d replication.Dataset) bool { return d.Points != nil }) {
		n.restorer.Set(nil)
		return
	}
	n.restorer.SetTrials(n.openTrials())
	// The peers come first: the runs must be at least as new as the exchanges with them.
	peers, err := n.loop.query(ctx, func(l *loop, _ time.Time) []cluster.Peer { return l.Replica.Peers() })
	runs, runsErr := n.plans.Runs(ctx)
	if err != nil || runsErr != nil {
		return // the node stops
	}
	drills, _ := n.drills.Drills(ctx)
	held := drill.Held(drills, clock())
	for _, r := range runs {
		held = append(held, r.HeldChoices()...)
	}
	for _, s := range n.places() { // last: a store holds only one for an owner that is cut off
		for _, e := range s.Exports {
			held = append(held, e.Choice)
		}
	}
	n.replicator.Hold(held)
	fenced := map[string]bool{}
	for _, d := range set.Replication.Datasets {
		if !fencer.Watches(d, set.Replication.Node, set.Replication.Site) {
			fenced[d.Name] = false
		}
	}
	for _, s := range n.fencer.Status() {
		if s.State != "" { // otherwise it has not seen the machine
			fenced[s.Dataset] = s.Do == fencer.Pause || s.Replaced.Run != ""
		}
	}
	n.restorer.SetFenced(fenced)
	n.restorer.Set(restoreTasks(runs, func(owner policy.NodeID) bool {
		if owner == set.Node.Name {
			return settled && !slices.ContainsFunc(peers, func(p cluster.Peer) bool { return p.Up && !p.Met })
		}
		return slices.ContainsFunc(peers, func(p cluster.Peer) bool { return p.Node == owner && p.Up && p.Met })
	}))
}

// restoreTasks returns the tasks of runs that are not done yet. current reports whether this node has the newest
// records of an owner. Without them it only prepares data, because the run may have ended while the node was away.
func restoreTasks(runs []plan.Run, current func(owner policy.NodeID) bool) []restorer.Task {
	var tasks []restorer.Task
	for _, r := range runs {
		if slices.ContainsFunc(runs, func(later plan.Run) bool { return slices.Contains(later.Replaces, r.ID) }) {
			continue
		}
		for _, t := range r.RestoreTasks() {
			// A run can last for days after that. A node that has lost its journal must not replace the data again.
			t.Installed = slices.ContainsFunc(r.Restores, func(s plan.Restore) bool { return s.Dataset == t.Dataset && s.Installed })
			if !t.Installed || slices.Contains(r.RestoredMachines(), t.Dataset) {
				t.Install, t.Start = t.Install && !t.Installed && current(r.Owner), t.Start && current(r.Owner)
				tasks = append(tasks, t)
			}
		}
	}
	return tasks
}

// places returns the state of the places of all nodes. A node can only report those that the configuration gives it,
// and those whose machines still depend on a store.
func (n *Node) places() []restorer.Status {
	all, c := n.restorer.Status(), n.state().running.settings.Replication
	for i := range all {
		all[i].Reported = clock()
	}
	for _, from := range n.reports.sections[[]restorer.Status]("restore") {
		for _, s := range restorer.Unpack(from.Value) {
			d, _ := c.Find(s.Dataset) // an unknown dataset has no places
			at, _ := d.PlaceAt(s.Site)
			configured := at.Node == s.Node
			dependsOnStore := len(s.Exports) > 0 && d.Machine() != nil
			ownReport := s.Node == string(from.Node)
			if ownReport && (configured || dependsOnStore) {
				s.Reported = from.Received
				all = append(all, s)
			}
		}
	}
	slices.SortFunc(all, func(a, b restorer.Status) int {
		return cmp.Or(cmp.Compare(a.Dataset, b.Dataset), cmp.Compare(a.Site, b.Site))
	})
	return all
}

var (
	descFormerBytes = desc("restore_former_bytes", "Size of the data that restores have replaced on this node.", "dataset")
	descUncopied    = desc("machine_uncopied_bytes", "Size of the parts of a restored machine's disks that are not copied from the store yet.", "dataset")
	descPaused      = desc("machine_paused", "Whether the guest of a restored machine is paused because its disks are unavailable.", "dataset")
)

func restoreMetrics(own []restorer.Status, out scrape) {
	for _, s := range own {
		if size, known := s.FormerSize(); known {
			out.gauge(descFormerBytes, float64(size), s.Dataset)
		}
		if s.Machine == "" {
			continue
		}
		var uncopied, paused float64
		for _, e := range s.Exports {
			if e.Machine == s.Machine {
				uncopied = float64(cmp.Or(e.Bytes, e.Choice.Size) - e.DoneBytes)
			}
			if e.Paused {
				paused = 1
			}
		}
		out.gauge(descUncopied, uncopied, s.Dataset)
		out.gauge(descPaused, paused, s.Dataset)
	}
}
