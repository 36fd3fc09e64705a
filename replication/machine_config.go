package replication

import (
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/probe"
)

// Machine is a virtual machine that is stored as recovery points. Dataset.Source has only its node, or its site.
type Machine struct {
	Name string // in libvirt; with Patterns, their text
	// Patterns are those of path.Match, and "!" in front excludes. With any, the dataset stands for its members.
	Patterns  []string
	Pattern   string   // the name of that dataset, in a member
	SkipDisks []string // target devices, such as vdb
	// NoCheckpoints makes each run read all data, and leave no bitmap in the images.
	NoCheckpoints bool
	After         []string      // datasets of the machines that must be ready before this one starts
	Ready         *probe.Target // nil: the machine is ready when its guest agent answers
	// Hypervisors has the libvirt of each node that has one, at all sites.
	Hypervisors map[string]machine.URI
}

// Machine returns the source of a dataset, or nil if that is no machine.
func (d Dataset) Machine() *Machine {
	if d.Points == nil {
		return nil
	}
	return d.Points.Machine
}

// reaches reports whether a node with the role replicate can read the source.
func (d Dataset) reaches(node, site string) bool {
	if m := d.Machine(); m != nil {
		atSource := d.Source.Site == site && (d.Source.Node == "" || d.Source.Node == node)
		return m.Hypervisors[node] != "" && atSource
	}
	return d.Source.Usable(node, site)
}
