package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/restorer"
)

// Restore is a dataset that a run restores at its target. The list of them is fixed at the start of
// the run. Until the state is chosen, Choice has only the name of the dataset.
type Restore struct {
	replication.Choice
	Database string `json:"database,omitempty"` // "" for files and machines
	Guest    Guest  `json:"guest,omitzero"`     // zero unless it is a virtual machine
	// Reached is the position of a database at the fence of a planned run. The restored data has all up to it.
	Reached string `json:"reached,omitempty"`
	// Prepared describes the restored data, from the end of the step sync on.
	Prepared replication.Prepared `json:"prepared,omitzero"`
	// Installed reports that the data is in its place. Former is the path of the data that it has replaced, or "".
	Installed bool   `json:"installed,omitempty"`
	Former    string `json:"former,omitempty"`
	// Swapped is the time of the installation, by the clock of the host that has the data.
	Swapped time.Time `json:"swapped,omitzero"`
}

func (s Restore) chosen() bool { return !s.Point.IsZero() }

// RestoreTasks returns the tasks of the nodes that restore. There are none before the confirmation,
// during a rollback and after the end.
func (r *Run) RestoreTasks() (tasks []restorer.Task) {
	check := r.record(StepCheck)
	confirmed := check != nil && check.Result == "ok"
	active := r.State == Running || r.State == Paused
	if !confirmed || !active {
		return nil
	}
	for _, s := range r.Restores {
		if s.chosen() {
			start := s.isMachine() && (s.Guest.Start || r.startSkipped())
			tasks = append(tasks, restorer.Task{Try: r.Planned(), Run: r.ID, Choice: s.Choice, Site: string(r.To), Install: r.installs(), Start: start, Paused: r.State == Paused})
		}
	}
	return tasks
}

// HeldChoices returns the states that retention must keep for a run, also while it waits for its confirmation.
func (r *Run) HeldChoices() (held []replication.Choice) {
	for _, s := range r.Restores {
		if s.chosen() && !r.State.Final() {
			held = append(held, s.Choice)
		}
	}
	return held
}

// installs reports whether the run has begun the change of its step promote. Promoting alone can
// come from an earlier run, before this run has fenced anything.
func (r *Run) installs() bool {
	promote := r.record(StepPromote)
	return promote != nil && promote.Changed && !r.Promoting.IsZero()
}

// inPlace reports whether the run replaces data at a site at which the services may be running.
func (r *Run) inPlace() bool { return slices.Contains(r.From, r.To) }

// restoresDatabase reports whether the run restores a database, instead of promoting its replica.
// The result is the same from the start of the run to its end.
func (r *Run) restoresDatabase(name string) bool { return r.restoreOf(name).Database != "" }

// restoreOf returns the restore of a database, or the zero value.
func (r *Run) restoreOf(database string) Restore {
	if i := slices.IndexFunc(r.Restores, func(s Restore) bool { return s.Database == database }); i >= 0 {
		return r.Restores[i]
	}
	return Restore{}
}

// latest returns a restore with the last report of its node, which the record may lack.
func (x *execution) latest(s Restore) Restore {
	if task := x.task(s); task != nil && !s.Installed {
		return s.with(*task)
	}
	return s
}

// place returns the last report of the node that restores a dataset at the target.
func (x *execution) place(d replication.Dataset) (restorer.Status, bool) {
	configured, _ := d.PlaceAt(string(x.run.To))
	for _, s := range x.cluster.Places() {
		if s.Dataset == d.Name && s.Node == configured.Node && s.Site == configured.Site {
			return s, true
		}
	}
	return restorer.Status{}, false
}

// task returns the state of a restore on its node, or nil if that node has not begun it.
func (x *execution) task(s Restore) *restorer.TaskStatus {
	at, _ := x.place(x.plan.restorable(s.Dataset))
	if at.Task == nil || at.Task.Run != x.run.ID || !at.Task.Choice.Equal(s.Choice) {
		return nil
	}
	return at.Task
}

// restorable returns a dataset of Restorable, or the zero value.
func (p *Plan) restorable(name string) replication.Dataset {
	if i := slices.IndexFunc(p.Restorable, func(d replication.Dataset) bool { return d.Name == name }); i >= 0 {
		return p.Restorable[i]
	}
	return replication.Dataset{}
}

// InPlace reports whether the plan restores data at a site of From, instead of moving it to another metro.
func (p *Plan) InPlace() bool { return slices.Contains(p.From, p.To) }

// InPlace is that of Plan.
func (o Overview) InPlace() bool { return slices.Contains(o.From, o.To) }

func (p *Plan) restorableNames() []string {
	return words.Each(p.Restorable, func(d replication.Dataset) string { return d.Name })
}

// object returns the name of the database, or that of the dataset of files.
func (s Restore) object() string { return cmp.Or(s.Database, s.Dataset) }

// maxRestoreWarnings keeps the record of a run within the size of an entry.
const maxRestoreWarnings = 3

// with returns s with the results of its task.
func (s Restore) with(t restorer.TaskStatus) Restore {
	s.Prepared, s.Former, s.Swapped, s.Installed = t.Prepared, t.Former, t.Swapped, t.Phase == restorer.Installed
	s.Prepared.Warnings = replication.FirstWarnings(s.Prepared.Warnings, maxRestoreWarnings)
	return s
}

func (r *Run) restoredNames() []string {
	return words.Each(r.Restores, func(s Restore) string { return s.Dataset })
}

// RestoredFiles returns the names of the restored datasets that are neither databases nor machines.
func (r *Run) RestoredFiles() []string {
	return r.restoredIf(func(s Restore) bool { return s.Database == "" && !s.isMachine() })
}

// withoutLog returns the names of the restored datasets that have only recovery points: files and machines.
func (r *Run) withoutLog() []string {
	return r.restoredIf(func(s Restore) bool { return s.Database == "" })
}

func (r *Run) restoredIf(match func(Restore) bool) (names []string) {
	for _, s := range r.Restores {
		if match(s) {
			names = append(names, s.Dataset)
		}
	}
	return names
}

// promotedDatabases returns the databases of a run that it does not restore.
func (r *Run) promotedDatabases() []string {
	return slices.DeleteFunc(slices.Clone(r.Databases), r.restoresDatabase)
}

// Method says which data a run restores and which it promotes; "" if it restores nothing.
func (r *Run) Method() string {
	if len(r.Restores) == 0 {
		return ""
	}
	return fmt.Sprintf("Restored at %s from recovery points: %s%s.", r.To, words.Join(words.Each(r.Restores, Restore.object), ", "),
		words.Prefix(". Promoted: ", words.Join(slices.Concat(r.promotedDatabases(), r.Datasets), ", ")))
}

// restoresFollow reports whether a plan has all restores of a run.
func (r *Run) restoresFollow(p *Plan) bool {
	return !slices.ContainsFunc(r.Restores, func(s Restore) bool {
		points := p.restorable(s.Dataset).Points
		if points == nil {
			return true
		}
		otherKind := (points.Machine != nil) != s.isMachine()
		if points.Database == nil {
			return otherKind || s.Database != ""
		}
		return otherKind || points.Database.Name != s.Database
	})
}

// startAfterPromote returns a sequence for a run that restores: nothing can run before its data exists.
func startAfterPromote(sequence []Step) []Step {
	rest := slices.DeleteFunc(slices.Clone(sequence), func(s Step) bool { return s == StepStart })
	return slices.Insert(rest, slices.Index(rest, StepPromote)+1, StepStart)
}
