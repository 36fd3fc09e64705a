package plan

import (
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// Records come from other nodes. A record that is not valid is ignored. A valid run is shown, but
// is executed only if all its objects are in this node's configuration.

// valid reports whether a record has the form of a run.
func (r *Run) valid() bool {
	knownState := r.State.Final() || slices.Contains([]State{Requested, Running, Paused, RollingBack}, r.State)
	if r.Drill != nil || !knownState {
		return false
	}
	// These names become parts of the commands that operators paste.
	validSites := len(r.From) > 0 && policy.ValidNames(r.From...) && policy.ValidNames(r.To)
	validNames := policy.ValidNames(r.ID, r.Name(), string(r.Kind)) && policy.ValidNames(r.Awaits...) && policy.ValidNames(r.restoredNames()...)
	if !validSites || !validNames {
		return false
	}
	kindFits := !r.inPlace() || r.Kind == Failover && r.Database == ""
	pairFits := r.Database == "" || r.Plan == "" && r.Site == r.To
	datasetFits := r.Dataset == "" || r.inPlace() && slices.Equal(r.restoredNames(), []string{r.Dataset})
	if !kindFits || !pairFits || !datasetFits {
		return false
	}
	if r.Group == nil {
		return true
	}
	return policy.ValidNames(r.Group.Name, r.Group.ID) && policy.ValidNames(r.Group.Plans...) && slices.Contains(r.Group.Plans, r.Plan)
}

// executable reports whether this node can continue a run with a plan, which may be nil. The
// configuration may have changed since its start, or a later release may have started it.
func (r *Run) executable(p *Plan) bool {
	if r.State.Final() || p == nil {
		return false
	}
	return r.followsPlan(p) && r.restoresFollow(p) && r.knownSequence()
}

// followsPlan reports whether the plan has the sites of a run, in the direction of its kind. These
// sites are arguments of programs.
func (r *Run) followsPlan(p *Plan) bool {
	target := []policy.SiteID{p.To}
	switch r.Kind {
	case Switchover, Failover:
		again := len(r.Restores) > 0 && slices.Equal(r.From, target) // to an earlier time, after the move
		served := p.servedFiles() != nil && slices.Contains(p.From, r.To)
		fromSources := subset(r.From, p.From) && len(r.From) <= len(p.From)
		knownTarget := r.To == p.To || served
		return knownTarget && (again || fromSources)
	case Failback:
		return slices.Contains(p.From, r.To) && slices.Equal(r.From, target)
	}
	return false
}

// knownSequence reports whether a run has only known steps, each once and in their order. The steps
// check and fence can't be left out.
func (r *Run) knownSequence() bool {
	all := preparedSequence
	if len(r.Restores) > 0 || r.inPlace() {
		all = startAfterPromote(all)
	}
	ordered := slices.DeleteFunc(slices.Clone(all), func(s Step) bool { return r.position(s) < 0 })
	return slices.Equal(ordered, r.Sequence) && subset([]Step{StepCheck, StepFence, r.Step}, r.Sequence)
}
