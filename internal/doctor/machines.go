package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

func (d *doctor) machines() {
	uri := d.Settings.Node.Libvirt
	if uri == "" {
		return
	}
	d.startAll("", func(ctx context.Context) []Finding {
		ctx, cancel := d.request(ctx)
		defer cancel()
		h, err := machine.Connect(ctx, uri)
		if err != nil {
			return []Finding{failed(err, "start libvirt, and add the user of the node to the group libvirt").of("libvirt")}
		}
		defer h.Close()
		findings := []Finding{passed("%s answers", uri).of("libvirt")}
		if err := h.CheckAccess(d.Settings.Replication.ScratchFolder()); err != nil {
			findings[0] = failed(err, "see 'Set it up' in docs/machines.md").of("libvirt")
		}
		if model := h.Confinement(); model != "" {
			findings = append(findings, notTested(model+" confines QEMU, and may keep it from the node's sockets",
				"add the rules in docs/machines.md, and run a backup").of("libvirt"))
		}
		var datasets []replication.Dataset
		names, _ := h.Names() // after an error, a pattern matches nothing, which is a finding
		for _, ds := range d.datasets() {
			datasets = append(datasets, d.Settings.Replication.Expand(ds, names)...)
		}
		for _, ds := range datasets {
			if ds.Machine() != nil && d.copies(ds) {
				findings = append(findings, words.Each(d.machine(h, ds), func(f Finding) Finding { return f.of(ds.Name) })...)
			}
		}
		return findings
	})
}

func (d *doctor) machine(h *machine.Hypervisor, ds replication.Dataset) []Finding {
	name := ds.Machine().Name
	m, err := h.Machine(name)
	if errors.Is(err, machine.ErrUnknown) {
		if len(d.Settings.Replication.Eligible(ds, ds.Targets...)) > 1 {
			return []Finding{notTested("the machine "+name+" is not on this hypervisor", "run pharos doctor machines on its host")}
		}
		names, _ := h.Names() // only for the advice
		return []Finding{failed("there is no machine "+name, replication.SimilarMachines(name, names))}
	}
	var limits machine.Limits
	if err == nil {
		limits, err = m.BackupLimits(ds.Machine().SkipDisks)
	}
	if err != nil {
		return []Finding{failed(err, "see the log of libvirt")}
	}
	findings := []Finding{passed("the machine %s is defined here", name)}
	for _, disk := range limits.Shared {
		findings = append(findings, failed("it can be neither backed up nor moved: "+disk.String(), machine.SharedRemedy))
	}
	warn := func(applies bool, text, remedy string) {
		if applies {
			findings = append(findings, Finding{Result: Warning, Text: text, Remedy: remedy})
		}
	}
	warn(limits.NoAgent, "no guest agent is connected, so its recovery points are only crash-consistent",
		"install qemu-guest-agent in the guest, and add the channel org.qemu.guest_agent.0")
	warn(len(limits.WithoutBitmap) > 0, fmt.Sprintf("each run reads all of %s", words.And(limits.WithoutBitmap)),
		"only images in the format qcow2 keep a bitmap of their changes")
	warn(limits.Snapshots > 0 && !ds.Machine().NoCheckpoints,
		"it has internal snapshots: after a backup, virsh snapshot-revert fails and leaves the machine off",
		fmt.Sprintf("set datasets.%s.checkpoints: false, or remove the checkpoints before you revert: see docs/machines.md", ds.Name))
	warn(len(limits.LiveOnly) > 0,
		fmt.Sprintf("a shutdown would remove %s, which its definition lacks. That stops a planned run, and recovery points lack such network interfaces",
			words.And(limits.LiveOnly)), machine.LiveOnlyRemedy)
	warn(len(limits.UnknownSkips) > 0, fmt.Sprintf("skip_disks has %s, but the machine has no such disk", words.And(limits.UnknownSkips)),
		"use the targets in 'virsh domblklist "+name+"'")
	warn(len(limits.Renumbered) > 0, "after a restore "+machine.RenumberedText(limits.Renumbered), machine.RenumberedRemedy)
	for _, checkpoint := range slices.Sorted(maps.Keys(limits.Checkpoints)) {
		warn(!d.Settings.Replication.HasSeries(limits.Checkpoints[checkpoint]), "it has the checkpoint of a former dataset or target",
			fmt.Sprintf("run 'virsh checkpoint-delete %s %s' while it runs", name, checkpoint))
	}
	if limits.Variables != "" {
		findings = append(findings, d.readPath(limits.Variables))
	}
	for _, program := range slices.DeleteFunc([][]string{ds.Points.Pre, ds.Points.Post}, func(p []string) bool { return p == nil }) {
		findings = append(findings, installed(program[0]))
	}
	return findings
}
