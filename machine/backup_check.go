package machine

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const (
	leastVersion  = 9_000_000
	longestSocket = 107 // bytes of its path
)

// CheckAccess returns an error if this process can't make backups with a Source.Folder. The error names the remedy.
func (h *Hypervisor) CheckAccess(folder string) error {
	version, err := h.version()
	if err != nil {
		return err
	}
	if version < leastVersion {
		return fmt.Errorf("found libvirt %d.%d, expected version 9 or later", version/1_000_000, version/1000%1000)
	}
	if socket := workspaceOf(folder, "").socket(); len(socket) > longestSocket {
		return fmt.Errorf("the path %s is too long for a socket: use a shorter data folder", socket)
	}
	group, err := h.QEMUGroup()
	if err != nil || group == os.Getgid() {
		return err
	}
	for dir := filepath.Dir(folder); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.Mode()&0o001 == 0 && int(info.Sys().(*syscall.Stat_t).Gid) != group {
			return fmt.Errorf("QEMU can't reach its sockets below %s: install the drop-in machines.conf, or run chmod o+x %[1]s", dir)
		}
	}
	return nil
}

// Confinement returns "apparmor" or "selinux" if that confines QEMU, or else "".
func (h *Hypervisor) Confinement() string {
	c, err := h.hostCapabilities()
	if err != nil {
		return ""
	}
	for _, model := range c.Host.SecModel {
		if model.Name == "apparmor" || model.Name == "selinux" {
			return model.Name
		}
	}
	return ""
}

func (h *Hypervisor) confinementHint(folder string) string {
	if model := h.Confinement(); model != "" {
		return fmt.Sprintf(" (%s must let QEMU create a socket below %s: see docs/machines.md)", model, folder)
	}
	return ""
}

// Limits are the facts about a machine that make its backups weaker, slower or impossible.
type Limits struct {
	NoAgent       bool              // it runs without a guest agent
	WithoutBitmap []string          // devices that are not in the format qcow2
	Shared        []SharedDisk      // they stop each backup
	LiveOnly      []string          // see Machine.LiveOnly
	UnknownSkips  []string          // names in skip_disks that are no disk
	Renumbered    []string          // see Needs.Renumbered
	Checkpoints   map[string]string // the series of each checkpoint of Pharos, by its name
	Snapshots     int32             // internal ones, to which libvirt can't revert while there is a checkpoint
	Variables     string            // the file with the UEFI variables, or ""
}

// BackupLimits examines the definition of a machine.
func (m Machine) BackupLimits(skip []string) (l Limits, err error) {
	live, err := m.Live()
	if err != nil {
		return l, err
	}
	names, err := m.checkpointNames()
	if err != nil {
		return l, err
	}
	l.Snapshots, err = m.snapshots()
	if err != nil {
		return l, err
	}
	l.Shared, err = m.sharedDisks(storedDisks(live, skip))
	if err != nil {
		return l, err
	}
	l.LiveOnly, err = m.LiveOnly(skip)
	if err != nil {
		return l, err
	}
	l.Renumbered = renumbered(live, func(disk string) bool { return !slices.Contains(skip, disk) })
	l.Checkpoints = map[string]string{}
	for _, name := range names {
		if rest, own := strings.CutPrefix(name, checkpointPrefix); own {
			l.Checkpoints[name] = strings.TrimSuffix(rest, filepath.Ext(rest))
		}
	}
	state, err := m.State()
	l.NoAgent, l.Variables, l.UnknownSkips = state == Running && !hasAgent(live), variablesPath(live), slices.Clone(skip)
	for _, d := range live.Devices.Disks {
		l.UnknownSkips = slices.DeleteFunc(l.UnknownSkips, func(device string) bool { return device == d.Target.Dev })
	}
	for _, d := range storedDisks(live, skip) {
		if !isQcow2(d) {
			l.WithoutBitmap = append(l.WithoutBitmap, d.Target.Dev)
		}
	}
	return l, err
}
