package replication

import (
	"context"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A dataset with Machine.Patterns stands for its members: one dataset DATASET.MACHINE for each machine that matches. Each
// has its own lease, state and folder. A machine stays a member after it has vanished, so that this raises an alarm.

// DrillMark is a part of the name of each machine of a drill. No pattern matches those.
const DrillMark = ".drill-"

// IsPattern reports whether the dataset stands for all machines that match Machine.Patterns.
func (d Dataset) IsPattern() bool { return d.Machine() != nil && len(d.Machine().Patterns) > 0 }

// matches reports whether the last pattern that matches a name has no "!" in front.
func (m *Machine) matches(name string) (match bool) {
	for _, pattern := range m.Patterns {
		pattern, excludes := strings.CutPrefix(pattern, "!")
		if found, _ := path.Match(pattern, name); found { // the configuration has no invalid pattern
			match = !excludes
		}
	}
	return match && !strings.Contains(name, DrillMark)
}

// member returns the dataset of one machine of a pattern.
func (d Dataset) member(machine string) Dataset {
	points, one, escaped := *d.Points, *d.Machine(), url.PathEscape(machine)
	one.Name, one.Patterns, one.Pattern = machine, nil, d.Name
	points.Machine = &one
	d.Name, d.Points, d.Targets = d.Name+"."+escaped, &points, slices.Clone(d.Targets)
	for i := range d.Targets {
		d.Targets[i].Prefix += escaped + "/"
	}
	return d
}

// machineOf returns the machine in the name of a member. found is false for other names.
func (d Dataset) machineOf(member string) (machine string, found bool) {
	escaped, found := strings.CutPrefix(member, d.Name+".")
	machine, err := url.PathUnescape(escaped)
	wellFormed := err == nil && url.PathEscape(machine) == escaped && strings.Trim(machine, ".") != ""
	return machine, found && d.IsPattern() && wellFormed
}

// members returns the datasets of those machines that match the patterns of d, and have no dataset of their own at its site.
func (c Config) members(d Dataset, machines []string) (members []Dataset) {
	if !d.IsPattern() {
		return nil
	}
	for _, name := range machines {
		own := slices.ContainsFunc(c.Datasets, func(o Dataset) bool {
			m := o.Machine()
			namesMachine := m != nil && m.Pattern == "" && m.Name == name
			return namesMachine && slices.ContainsFunc(c.Nodes, func(n Node) bool {
				return d.reaches(n.Name, n.Site) && o.mayCopy(o.Targets[0], n.Name, n.Site)
			})
		})
		if !own && d.Machine().matches(name) {
			members = append(members, d.member(name))
		}
	}
	return members
}

// memberships has the names of machines by the name of a dataset with patterns.
type memberships map[string][]string

// Expand returns the datasets of the machines that match the patterns of d. Without any, it returns d itself: one with
// patterns then reports that nothing matches.
func (c Config) Expand(d Dataset, machines []string) []Dataset {
	if members := c.members(d, machines); len(members) > 0 {
		return members
	}
	return []Dataset{d}
}

// expanded replaces each dataset with patterns by its members.
func (c Config) expanded(known memberships) Config {
	var all []Dataset
	for _, d := range c.Datasets {
		all = append(all, c.Expand(d, known[d.Name])...)
	}
	c.Datasets = all
	return c
}

// storedMembers returns the machines that have a lease in a target. They are known even if all hypervisors are lost.
func (c Config) storedMembers(ctx context.Context) memberships {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	found := memberships{}
	for _, d := range c.Datasets {
		for _, t := range d.Targets {
			if !d.IsPattern() || c.Node != "" && !t.Readable(c.Node, c.Site) {
				continue
			}
			if at, err := t.Open(); err == nil { // the jobs report the errors of stores
				for o := range at.Store.List(ctx, leaseKey(d.Name+"."), "") {
					if machine, is := d.machineOf(strings.TrimPrefix(o.Key, leaseKey(""))); is {
						found.add(c, d, machine)
					}
				}
			}
		}
	}
	return found
}

// add adds those machines that are members, and reports whether any was new.
func (m memberships) add(c Config, d Dataset, machines ...string) (grown bool) {
	for _, member := range c.members(d, machines) {
		if i, known := slices.BinarySearch(m[d.Name], member.Machine().Name); !known {
			m[d.Name], grown = slices.Insert(m[d.Name], i, member.Machine().Name), true
		}
	}
	return grown
}

// watchPatterns adds the machines in the surveys of all nodes and in the stores to the members, until ctx ends.
func (r *Replicator) watchPatterns(ctx context.Context, cfg Config) {
	const listEvery = 5 * time.Minute
	if !slices.ContainsFunc(cfg.Datasets, Dataset.IsPattern) {
		return
	}
	defer start(ctx, func(ctx context.Context) { // a store that hangs must not delay the surveys
		for ; ctx.Err() == nil && cfg.Active; supervise.Sleep(ctx, listEvery) {
			r.addMembers(cfg, cfg.storedMembers(ctx))
		}
	})()
	for ; ctx.Err() == nil; supervise.Sleep(ctx, surveyInterval) {
		surveys, found := map[string]Survey{}, memberships{}
		if others := r.trust.cluster.Surveys; others != nil {
			maps.Copy(surveys, others())
		}
		maps.Copy(surveys, r.surveys.all())
		for _, d := range cfg.Datasets {
			for _, n := range cfg.Nodes {
				if d.IsPattern() && d.reaches(n.Name, n.Site) {
					found[d.Name] = slices.AppendSeq(found[d.Name], maps.Keys(surveys[n.Name].Machines))
				}
			}
		}
		r.addMembers(cfg, found)
	}
}

func (r *Replicator) addMembers(cfg Config, found memberships) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range cfg.Datasets {
		if r.members.add(cfg, d, found[d.Name]...) {
			r.cfg = r.configured.expanded(r.members)
			select {
			case r.grown <- struct{}{}:
			default:
			}
		}
	}
}
