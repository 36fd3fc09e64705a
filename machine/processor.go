package machine

import "libvirt.org/go/libvirtxml"

// ProcessorTrial returns a definition for Try that has only the processor of a stored machine. libvirt defines a machine
// with any processor, and compares that with the host's only at the start. The result is "" if each host has the processor.
func ProcessorTrial(s *Stored, at Place) (string, error) {
	d, _, err := portable(s.Definition, at, s.has)
	if err != nil || !demandsProcessor(d) {
		return "", err
	}
	bare := libvirtxml.Domain{
		Type: d.Type, Memory: &libvirtxml.DomainMemory{Value: 32, Unit: "MiB"}, OS: &libvirtxml.DomainOS{Type: d.OS.Type},
		CPU: d.CPU, Clock: d.Clock,
		Devices: &libvirtxml.DomainDeviceList{Emulator: d.Devices.Emulator},
	}
	if d.CPU != nil { // they would contradict the one processor and the little memory
		bare.CPU.Topology, bare.CPU.Numa = nil, nil
	}
	if d.Features != nil { // other features need firmware or devices
		bare.Features = &libvirtxml.DomainFeatureList{HyperV: d.Features.HyperV}
	}
	return bare.Marshal()
}

// demandsProcessor reports whether a definition names a model or features that a host may lack.
func demandsProcessor(d *libvirtxml.Domain) bool {
	if d.Features != nil && d.Features.HyperV != nil { // some exist only for one vendor
		return true
	}
	if d.CPU == nil {
		return false
	}
	const generic = "qemu64" // libvirt's default
	namesModel := d.CPU.Model != nil && d.CPU.Model.Value != "" && d.CPU.Model.Value != generic
	return namesModel || len(d.CPU.Features) > 0
}
