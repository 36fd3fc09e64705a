package config

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication"
)

// defaultMachineFull is the default of full for a machine, because only a full read finds a wrong bitmap.
const defaultMachineFull = "weekly"

// defaultMachineMaxChange is higher than that of files, because a small write changes a whole block of a disk.
const defaultMachineMaxChange = 0.5

// libvirt reads the address of a node's hypervisor.
func (r *settingsReader) libvirt(dst *machine.URI) decodeFunc {
	return r.withText(func(n *yamlNode, text string) {
		*dst = machine.URI(text)
		if err := dst.Validate(); err != nil {
			r.errorf(n, "%v", err)
		}
	})
}

// machineSource returns the machine with a name, or those that match patterns. The node or the site of from must be read already.
func (r *settingsReader) machineSource(n *yamlNode, from replication.Location) *replication.Machine {
	m := &replication.Machine{Hypervisors: map[string]machine.URI{}}
	r.distinct(&m.Patterns, "patterns", true, r.text)(n)
	m.Name = strings.Join(m.Patterns, " ")
	if len(m.Patterns) == 1 && !strings.ContainsAny(m.Name, "*?") {
		m.Patterns = nil
	}
	for _, pattern := range m.Patterns {
		if _, err := path.Match(pattern, ""); err != nil {
			r.errorf(n, `found %q, expected a pattern such as "web-*" or "!web-test"`, pattern)
		}
	}
	found := false
	for _, node := range r.s.Nodes {
		if node.Libvirt != "" {
			m.Hypervisors[string(node.Name)] = node.Libvirt
			found = found || string(node.Name) == from.Node || string(node.Site) == from.Site
		}
	}
	switch {
	case found:
	case from.Node != "":
		r.errorf(n, `node %s has no hypervisor: expected libvirt: "qemu:///system" in nodes.%[1]s`, from.Node)
	case from.Site != "":
		r.errorf(n, `no node at %s has a hypervisor: expected a node with libvirt: "qemu:///system" on each`, from.Site)
	}
	return m
}

// machineKeys returns the keys of a dataset that only a machine has. They depend on the key from.
func (r *settingsReader) machineKeys(d *replication.Dataset, datasets *yamlNode) []key {
	only := func(name string, read func(*yamlNode, *replication.Machine)) key {
		return optional(name, func(n *yamlNode) {
			m := d.Machine()
			if m == nil {
				r.errorf(n, "has no meaning without from.machine")
				m = new(replication.Machine)
			}
			read(n, m)
		})
	}
	return []key{
		only("skip_disks", func(n *yamlNode, m *replication.Machine) {
			r.distinct(&m.SkipDisks, "devices such as vdb", true, r.text)(n)
		}),
		only("checkpoints", func(n *yamlNode, m *replication.Machine) {
			used := true
			r.boolean(&used)(n)
			m.NoCheckpoints = !used
		}),
		only("after", func(n *yamlNode, m *replication.Machine) {
			r.distinct(&m.After, "datasets", true, func(dst *string) decodeFunc { return r.machineRef(dst, datasets) })(n)
		}),
		only("ready", func(n *yamlNode, m *replication.Machine) {
			c, address := r.siteCheck(n)
			if c == nil || !address.IsValid() {
				return
			}
			m.Ready = new(c.of(address))
			m.Ready.Names = r.redirectNames(*m.Ready)
			for _, p := range m.Ready.Problems() {
				r.errorf(c.key(p), "%s", p.Text)
			}
		}),
	}
}

// machineRef reads the name of a dataset with a machine, which may come later in the file.
func (r *settingsReader) machineRef(dst *string, datasets *yamlNode) decodeFunc {
	return r.withText(func(n *yamlNode, name string) {
		var machines []string
		for _, f := range datasets.fields {
			if f.value.get("from").has("machine") {
				machines = append(machines, f.key)
			}
		}
		if datasets.has(name) && !slices.Contains(machines, name) {
			r.errorf(n, "found %s, expected a dataset with from.machine", name)
		} else if r.knows(n, "dataset", name, machines) {
			*dst = name
		}
	})
}

// validateMachines rejects a cycle in after, and a machine that two datasets would start.
func (r *settingsReader) validateMachines(datasets *yamlNode) {
	var names []string
	after, restored := map[string][]string{}, map[[2]string]string{}
	for _, d := range r.s.Replication.Datasets {
		m := d.Machine()
		if m == nil {
			continue
		}
		for _, key := range []string{"restore", "after", "ready"} {
			r.reject(datasets.get(d.Name), key, d.IsPattern(), "has no meaning with a pattern: give each machine that a plan starts a dataset of its own")
		}
		names, after[d.Name] = append(names, d.Name), m.After
		for _, p := range d.Places() {
			at := [2]string{p.Node, m.Name}
			r.reject(datasets.get(d.Name), "restore", restored[at] != "", "dataset %s also restores a machine %s on %s: expected another node", restored[at], m.Name, p.Node)
			restored[at] = d.Name
		}
	}
	if members := cycle(names, after); members != nil {
		r.errorf(datasets.get(members[0]).get("after"), "found a cycle, %s: none of them could start", strings.Join(members, " after "))
	}
}

// cycle returns the members of a cycle in a graph, with the first again at the end; nil if there is none.
func cycle(names []string, after map[string][]string) []string {
	done := map[string]bool{}
	var visit func(path []string, name string) []string
	visit = func(path []string, name string) []string {
		if i := slices.Index(path, name); i >= 0 {
			return append(path[i:], name)
		}
		if !done[name] {
			for _, next := range after[name] {
				if found := visit(append(path, name), next); found != nil {
					return found
				}
			}
		}
		done[name] = true
		return nil
	}
	for _, name := range names {
		if found := visit(nil, name); found != nil {
			return found
		}
	}
	return nil
}

// machinePlaceKeys returns the keys of a place that only a machine has.
func (r *settingsReader) machinePlaceKeys(p *machine.Place) []key {
	return []key{
		optional("pool", r.text(&p.Pool)),
		optional("networks", func(n *yamlNode) { p.Networks = r.networks(n) }),
		optional("cpus", r.integer(&p.CPUs, 1, 4096)),
		optional("memory", r.memory(&p.Memory)),
		optional("allow", r.distinct(&p.Allow, "elements", true, r.elementName)),
	}
}

// elementName reads the name of an element in the definition of a machine.
func (d *decoder) elementName(dst *string) decodeFunc {
	return d.withText(func(n *yamlNode, text string) {
		*dst = text
		if !machine.ElementName.MatchString(text) {
			d.expected(n, "an element as a dry run names it, such as os/kernel")
		}
	})
}

// validateMachinePlace rejects the keys of a place that don't fit the kind of its dataset.
func (r *settingsReader) validateMachinePlace(n *yamlNode, m *replication.Machine, node string) {
	for _, k := range r.machinePlaceKeys(new(machine.Place)) {
		r.reject(n, k.name, m == nil, "has no meaning without from.machine: files and databases are restored to \"path\"")
	}
	for _, name := range []string{"path", "stop", "start"} {
		r.reject(n, name, m != nil, `has no meaning for a machine: its disks are restored to "pool"`)
	}
	switch {
	case m == nil && !n.has("path") && !n.has("pool"):
		r.errorf(n, `"path" is missing`)
	case m != nil && !n.has("pool") && !n.has("path"):
		r.errorf(n, `"pool" is missing: expected a storage pool of libvirt, such as default`)
	}
	r.reject(n, "node", m != nil && node != "" && m.Hypervisors[node] == "", `node %s has no hypervisor: expected libvirt: "qemu:///system" in nodes.%[1]s`, node)
}

// networks reads the names of networks at a place, by their names at the source.
func (r *settingsReader) networks(n *yamlNode) map[string]string {
	if n.kind != mapping {
		r.expected(n, "a mapping such as {br-city: br-remote}")
		return nil
	}
	n.sampleEntries()
	all := map[string]string{}
	for _, f := range n.fields {
		r.withText(func(_ *yamlNode, name string) { all[f.key] = name })(f.value)
	}
	return all
}

// memory reads a size in whole MiB or GiB.
func (d *decoder) memory(dst *uint64) decodeFunc {
	return func(n *yamlNode) {
		n.accepts(form{Type: "string", Pattern: "^[0-9]+[MG]iB$"})
		const least, most = 16 << 20, 64 << 40
		for unit, shift := range map[string]int{"MiB": 20, "GiB": 30} {
			text, has := strings.CutSuffix(n.text, unit)
			if v, err := strconv.ParseUint(text, 10, 32); has && err == nil && v<<shift >= least && v<<shift <= most {
				*dst = v << shift
				return
			}
		}
		d.expected(n, fmt.Sprintf("a size from %dMiB on, such as 512MiB or 4GiB", least>>20))
	}
}
