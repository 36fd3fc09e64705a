package drill

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// MaxKeep is the longest delay of the step clean.
const MaxKeep = 7 * 24 * time.Hour

// ErrRefused is wrapped by the errors of requests that can't be carried out now.
var ErrRefused = errors.New("no drill was started")

// Request starts a drill.
type Request struct {
	Plan   string        `json:"-"`
	Author string        `json:"-"`
	Reason string        `json:"reason,omitempty" maxLength:"500" doc:"reason for the drill"`
	At     time.Time     `json:"at,omitzero" doc:"restore the state at this time, instead of the latest state"`
	AsOf   time.Time     `json:"as_of,omitzero" doc:"read the versions that the buckets had at this time"`
	Keep   time.Duration `json:"keep_ns,omitempty" minimum:"0" maximum:"604800000000000" doc:"delay of the step clean"`
}

var sequence = []plan.Step{plan.StepCheck, plan.StepSync, plan.StepStart, plan.StepVerify, plan.StepClean}

// newRecord returns the record of a drill that has not begun.
func newRecord(p *Plan, q Request, now time.Time) plan.Run {
	// The ID is longer than that of a real run, which must never get the commands for a drill.
	r := plan.Run{
		ID: p.Name + "-" + strings.ToLower(rand.Text()[:6]), Plan: p.Name, Kind: plan.Drill, Reason: q.Reason,
		Author: q.Author, From: p.From, To: p.To, Owner: p.Node, Datasets: slices.Concat(p.Restorable, p.Copies),
		Sequence: sequence, State: plan.Running, Step: plan.StepCheck, Steps: []plan.StepRecord{}, Started: now.UTC().Truncate(time.Millisecond),
		Outage: plan.Outage{Goal: p.RTO}, Drill: &plan.DrillRecord{Dir: p.Dir, Time: q.At, AsOf: q.AsOf, Keep: q.Keep, NotRehearsed: p.notRehearsed()},
	}
	r.Services = words.Each(p.Services, func(s Service) policy.ServiceID { return s.ID })
	r.Databases = words.Each(p.Databases, func(d Database) string { return d.Name })
	return r
}

// notRehearsed returns the parts of a real run about which no drill of the plan proves anything.
func (p *Plan) notRehearsed() []string {
	list := []string{string(plan.StepFence), string(plan.StepPromote), string(plan.StepRedirect), string(plan.StepProtect)}
	if len(p.Parts) == 0 {
		return append(list, p.gaps()...)
	}
	var gaps plan.Sentences
	for _, part := range p.Parts {
		gaps.Add(part.Name, append(part.gaps(), p.sharedStandIns(part)...)...)
	}
	for _, name := range p.Omitted {
		gaps.Add(name, fmt.Sprintf("everything (no drill on %s)", p.Node))
	}
	return append(list, gaps.List(len(p.Parts)+len(p.Omitted))...)
}

// gaps returns the parts of a plan that its drill leaves out.
func (p *Plan) gaps() (list []string) {
	if p.Hooks {
		list = append(list, "hooks")
	}
	for _, d := range p.Databases {
		if d.Dataset == "" {
			list = append(list, "the database "+d.Name+" (no recovery points)")
		} else if p.Queries[d.Name] == "" {
			list = append(list, "the contents of "+d.Name+" (no query)")
		}
	}
	if !p.startsApplications() {
		return append(list, "the applications (no drill.start)")
	}
	var unchecked []policy.ServiceID
	for _, s := range p.Services {
		if len(s.Checks) == 0 {
			unchecked = append(unchecked, s.ID)
		}
	}
	if len(unchecked) > 0 {
		reason := "no check"
		if p.Start == nil {
			reason += " of an address in drill.gateways"
		}
		list = append(list, "the health of "+plan.NameServices(unchecked)+" ("+reason+")")
	}
	return list
}

// Folder returns the folder of a drill on its node. The prefix keeps a forged record from naming
// another folder, which the step clean would delete.
func Folder(r plan.Run) string { return filepath.Join(r.Drill.Dir, "drill-"+r.ID) }

// validName matches the names that become a part of paths, and of commands that operators paste.
var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// decode returns the record of an entry, and whether it has the form of a drill. Other nodes than its
// owner can only request a drill.
func decode(e policy.Entry) (r plan.Run, valid bool) {
	if e.Value.Decode(&r) != nil {
		return r, false
	}
	isDrill := r.Kind == plan.Drill && r.Drill != nil
	if !isDrill || r.ID != e.Key {
		return r, false
	}
	notStarted := r.State == plan.Running && len(r.Steps) == 0 && r.Drill.Result == ""
	request := e.Rank == 0 && notStarted
	if e.Stamp.Node != r.Owner && !request {
		return r, false
	}
	r.Term, r.Version = uint32(e.Rank>>32), uint32(e.Rank) // the next record must exceed the rank
	validNames := validName.MatchString(r.ID) && validName.MatchString(r.Plan) && validName.MatchString(string(r.Owner))
	knownResult := slices.Contains([]plan.State{"", plan.Done, plan.DrillFailed, plan.DrillCanceled}, r.Drill.Result)
	validState := knownResult && (r.State == plan.Running || r.State.Final())
	validSettings := filepath.IsAbs(r.Drill.Dir) && r.Drill.Keep <= MaxKeep
	return r, validNames && validState && validSettings
}

// realRun returns a real run that has not moved its services yet, or that has started since a time; nil if there is
// none. It is of the plan, or restores on the node of its drill and so needs the disk. A run that only waits for a lost
// site can last for days.
func (p *Plan) realRun(runs []plan.Run, since time.Time) *plan.Run {
	i := slices.IndexFunc(runs, func(r plan.Run) bool {
		here := slices.ContainsFunc(r.Restores, func(s plan.Restore) bool { return p.Places[s.Dataset] == r.To })
		own := slices.ContainsFunc(p.plans(), func(part Plan) bool { return part.Name == r.Plan })
		if !own && !here {
			return false
		}
		beforeMove := !r.State.Final() && r.Moved.IsZero()
		startedSince := r.Started.After(since) && r.Started.Before(time.Now())
		return beforeMove || startedSince
	})
	if i < 0 {
		return nil
	}
	return &runs[i]
}

// mayBegin returns an error if a drill of a plan can't begin now.
func mayBegin(p *Plan, drills, runs []plan.Run, now time.Time) error {
	if r := p.realRun(runs, now); r != nil {
		return fmt.Errorf("%w: %s %s has not ended: see pharos plan status %[3]s", ErrRefused, r.Verb(), r.ID)
	}
	for _, r := range drills {
		if r.Plan == p.Name && r.Owner == p.Node && !r.State.Final() {
			return fmt.Errorf("%w: drill %s has not ended: wait, or end it with pharos plan abort %[2]s", ErrRefused, r.ID)
		}
	}
	return nil
}
