package backup

import (
	"io"
	"slices"
	"time"
)

// The recovery point of a machine is a folder with these files, and with a raw image of each disk.
const (
	DefinitionFile = "machine.xml"
	VariablesFile  = "nvram.fd"
	imageSuffix    = ".raw" // after the name of the disk
)

// machineFormat is the note.Format of the recovery point of a machine. Its disks have two levels (ADR 53).
const machineFormat = 1

// Machine is the state of a virtual machine at one moment.
type Machine struct {
	Definition []byte
	Variables  []byte // of UEFI; nil if there are none
	Disks      []Disk
	// Base is the recovery point since which Disk.Changed has the changes; zero if there is none.
	Base  Point
	State MachineState
}

// Disk is a disk of a Machine, as its guest sees it.
type Disk struct {
	Name   string // such as vda
	Reader DiskReader
	// Changed passes the changed extents to found. If it is nil, the disk is read in full, for this Reason.
	Changed func(found func(offset, length int64)) error
	Reason  Reason
}

// DiskReader reads a disk that does not change. ReadAt is called concurrently.
type DiskReader interface {
	io.ReaderAt
	Size() int64
	// Data passes the extents of a range to found that may have other bytes than zeros.
	Data(offset, length int64, found func(offset, length int64)) error
}

// MachineSource returns a machine as a source. A backup of all files reads each disk in full, and compares it with the
// result of Disk.Changed: see DiskNote.Missed.
func MachineSource(m Machine) Source { return Source{machine: &m} }

// MachineState has the facts about the moment of a recovery point.
type MachineState struct {
	Checkpoint  string        `json:"checkpoint,omitempty"` // since which the hypervisor tracks changes
	Consistency Consistency   `json:"consistency"`
	Frozen      time.Duration `json:"frozen_ns,omitempty"`
	Cause       Reason        `json:"cause,omitempty"`       // of CrashConsistent
	AgentError  string        `json:"agent_error,omitempty"` // why the guest agent refused to freeze
	// Images identifies the image of each disk that has a bitmap of the checkpoint.
	Images map[string]string `json:"images,omitempty"`
}

// Consistency is the state of the file systems in the recovery point of a machine.
type Consistency string

// The values of Consistency are stored.
const (
	Frozen          Consistency = "frozen"
	ShutOff         Consistency = "shut_off"
	CrashConsistent Consistency = "crash_consistent"
)

// Reason says why a disk was read in full, or why the file systems were not frozen.
type Reason string

// Reasons that a backup finds itself. The values are stored.
const (
	NewDisk     Reason = "new_disk" // it is not in Machine.Base
	Shrunk      Reason = "shrunk"
	BaseDamaged Reason = "base_damaged"
	FullRun     Reason = "full_run"
)

// MachineNote describes the recovery point of a machine.
type MachineNote struct {
	MachineState
	Disks []DiskNote `json:"disks"`
}

// DiskNote describes a disk in a recovery point.
type DiskNote struct {
	Name string `json:"name"`
	Size int64  `json:"size_bytes"`
	Data int64  `json:"data_bytes"` // in blocks that are not all zeros
	Read int64  `json:"read_bytes"`
	// Missed is the size of the blocks that a full run found changed, but that Disk.Changed did not name.
	Missed int64  `json:"missed_bytes,omitempty"`
	Reason Reason `json:"read_in_full,omitempty"` // empty if only the changes were read
}

// Disk returns the disk with a name.
func (n MachineNote) Disk(name string) (d DiskNote, found bool) {
	if i := slices.IndexFunc(n.Disks, func(d DiskNote) bool { return d.Name == name }); i >= 0 {
		return n.Disks[i], true
	}
	return d, false
}

// Read returns the bytes that were read from all disks.
func (n MachineNote) Read() int64 { return n.sum(func(d DiskNote) int64 { return d.Read }) }

// FoundDamage reports whether the backup found damage at the target. The new recovery point may share it.
func (n MachineNote) FoundDamage() bool {
	return slices.ContainsFunc(n.Disks, func(d DiskNote) bool { return d.Reason == BaseDamaged })
}

// Missed returns the sum of DiskNote.Missed.
func (n MachineNote) Missed() int64 { return n.sum(func(d DiskNote) int64 { return d.Missed }) }

func (n MachineNote) holes() int64 { return n.sum(func(d DiskNote) int64 { return d.Size - d.Data }) }

func (n MachineNote) sum(of func(DiskNote) int64) (sum int64) {
	for _, d := range n.Disks {
		sum += of(d)
	}
	return sum
}
