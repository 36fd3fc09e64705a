package machine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"time"

	"github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket/dialers"
	"libvirt.org/go/libvirtxml"
)

// ErrUnknown is the error about a machine that the hypervisor does not have.
var ErrUnknown = errors.New("unknown machine")

// Hypervisor is a connection to libvirt. Several goroutines can use it. It does not connect again after a restart of the
// daemon, so each piece of work has its own.
type Hypervisor struct {
	rpc   *libvirt.Libvirt
	conn  net.Conn
	unset func() bool
}

// Connect opens a connection. It is closed when ctx ends, which interrupts all its calls: they have no other time limit.
func Connect(ctx context.Context, uri URI) (*Hypervisor, error) {
	name, sockets, err := uri.parse()
	if err != nil {
		return nil, err
	}
	conn, err := dialFirst(ctx, sockets)
	if err != nil {
		return nil, fmt.Errorf("can't reach libvirt: %w", err)
	}
	h := &Hypervisor{rpc: libvirt.NewWithDialer(dialers.NewAlreadyConnected(conn)), conn: conn}
	h.unset = context.AfterFunc(ctx, func() { conn.Close() })
	if err := h.rpc.ConnectToURI(libvirt.ConnectURI(name)); err != nil {
		h.Close()
		return nil, fmt.Errorf("connect to libvirt at %s: %w", uri, err)
	}
	return h, nil
}

// dialFirst connects to the first socket that exists.
func dialFirst(ctx context.Context, sockets []string) (conn net.Conn, err error) {
	for _, path := range sockets {
		if conn, err = new(net.Dialer).DialContext(ctx, "unix", path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return conn, err
}

// Close ends the connection, and with it the machines that were started with autodestroy.
func (h *Hypervisor) Close() {
	h.unset()
	defer time.AfterFunc(time.Second, func() { h.conn.Close() }).Stop()
	_ = h.rpc.ConnectClose() // otherwise libvirt logs an error
	h.conn.Close()
}

// Names returns the names of all machines, also of those that are shut off.
func (h *Hypervisor) Names() ([]string, error) {
	all, _, err := h.rpc.ConnectListAllDomains(1, 0)
	names := make([]string, len(all))
	for i, d := range all {
		names[i] = d.Name
	}
	return names, err
}

// Machine is a domain of libvirt. It is valid as long as its connection.
type Machine struct {
	rpc    *libvirt.Libvirt
	domain libvirt.Domain
}

// Machine returns the machine with a name, or ErrUnknown.
func (h *Hypervisor) Machine(name string) (Machine, error) {
	d, err := h.rpc.DomainLookupByName(name)
	if libvirt.IsNotFound(err) {
		err = fmt.Errorf("%w %q", ErrUnknown, name)
	}
	return Machine{h.rpc, d}, err
}

// Name returns the name of the machine.
func (m Machine) Name() string { return m.domain.Name }

// State is the state of a machine.
type State string

// The states of a machine. In all but ShutOff, it has a process.
const (
	Running State = "running" // also while the guest shuts down, or sleeps
	Paused  State = "paused"
	Stalled State = "paused by an I/O error"
	Crashed State = "crashed"
	ShutOff State = "shut off"
)

// State returns the present state.
func (m Machine) State() (State, error) {
	state, reason, err := m.rpc.DomainGetState(m.domain, 0)
	switch s := libvirt.DomainState(state); {
	case err != nil:
		return "", err
	case s == libvirt.DomainShutoff:
		return ShutOff, nil
	case s == libvirt.DomainCrashed:
		return Crashed, nil
	case s == libvirt.DomainPaused && libvirt.DomainPausedReason(reason) == libvirt.DomainPausedIoerror:
		return Stalled, nil
	case s == libvirt.DomainPaused:
		return Paused, nil
	}
	return Running, nil
}

// Definition returns the definition for the next start of the machine.
func (m Machine) Definition() (*libvirtxml.Domain, error) {
	return m.describe(libvirt.DomainXMLInactive)
}

// Live returns the definition of the running machine, or Definition if it is shut off.
func (m Machine) Live() (*libvirtxml.Domain, error) { return m.describe(0) }

func (m Machine) describe(flags libvirt.DomainXMLFlags) (*libvirtxml.Domain, error) {
	text, err := m.rpc.DomainGetXMLDesc(m.domain, flags)
	if err != nil {
		return nil, err
	}
	d := new(libvirtxml.Domain)
	return d, d.Unmarshal(text)
}

// Backups: the guest agent, jobs and checkpoints.

// presence returns Moving for both ends of a migration, and for the definition that it leaves behind.
func (m Machine) presence() (Presence, error) {
	state, reason, err := m.rpc.DomainGetState(m.domain, 0)
	switch libvirt.DomainState(state) {
	case libvirt.DomainShutoff:
		if libvirt.DomainShutoffReason(reason) == libvirt.DomainShutoffMigrated {
			return Moving, err
		}
	case libvirt.DomainPaused:
		if r := libvirt.DomainPausedReason(reason); r == libvirt.DomainPausedMigration || r == libvirt.DomainPausedPostcopy {
			return Moving, err
		}
	case libvirt.DomainCrashed:
	default:
		return Active, err
	}
	return Stopped, err
}

// lastEnd reports how the last process of a machine that is shut off has ended. libvirt forgets that when it restarts.
func (m Machine) lastEnd() (shutDown, crashed, destroyed bool, err error) {
	_, reason, err := m.rpc.DomainGetState(m.domain, 0)
	r := libvirt.DomainShutoffReason(reason)
	return r == libvirt.DomainShutoffShutdown, r == libvirt.DomainShutoffCrashed, r == libvirt.DomainShutoffDestroyed, err
}

// version returns that of libvirt as major * 1,000,000 + minor * 1,000 + release.
func (h *Hypervisor) version() (uint64, error) { return h.rpc.ConnectGetLibVersion() }

// qemuVersion is version for QEMU.
func (h *Hypervisor) qemuVersion() (uint64, error) { return h.rpc.ConnectGetVersion() }

func (h *Hypervisor) hostCapabilities() (*libvirtxml.Caps, error) {
	text, err := h.rpc.ConnectGetCapabilities()
	if err != nil {
		return nil, err
	}
	c := new(libvirtxml.Caps)
	return c, c.Unmarshal(text)
}

// fullDefinition returns the text of Definition with its passwords.
func (m Machine) fullDefinition() (string, error) {
	return m.rpc.DomainGetXMLDesc(m.domain, libvirt.DomainXMLInactive|libvirt.DomainXMLSecure)
}

// machinesOfHost returns all machines of its hypervisor, also those that are shut off.
func (m Machine) machinesOfHost() (all []Machine, err error) {
	domains, _, err := m.rpc.ConnectListAllDomains(1, 0)
	for _, d := range domains {
		all = append(all, Machine{m.rpc, d})
	}
	return all, err
}

// volumePath returns the path of a volume of its hypervisor.
func (m Machine) volumePath(pool, name string) (string, error) {
	p, err := m.rpc.StoragePoolLookupByName(pool)
	if err != nil {
		return "", err
	}
	v, err := m.rpc.StorageVolLookupByName(p, name)
	if err != nil {
		return "", err
	}
	return m.rpc.StorageVolGetPath(v)
}

// Saved reports whether the memory of a machine that is shut off is in a file, with the writes that its guest has not
// flushed. libvirt forgets a 'virsh save' when it restarts, and at the next start of the machine.
func (m Machine) Saved() (bool, error) {
	managed, managedErr := m.rpc.DomainHasManagedSaveImage(m.domain, 0)
	state, reason, err := m.rpc.DomainGetState(m.domain, 0)
	off := libvirt.DomainState(state) == libvirt.DomainShutoff
	return managed != 0 || off && libvirt.DomainShutoffReason(reason) == libvirt.DomainShutoffSaved, cmp.Or(managedErr, err)
}

// startPaused starts the machine once with another definition. It ends with the connection.
func (m Machine) startPaused(definition string) error {
	_, err := m.rpc.DomainCreateXML(definition, libvirt.DomainStartPaused|libvirt.DomainStartAutodestroy)
	return err
}

// hasLiveMetadata reports whether the process of the machine has metadata in an XML namespace.
func (m Machine) hasLiveMetadata(namespace string) bool {
	_, err := m.rpc.DomainGetMetadata(m.domain, int32(libvirt.DomainMetadataElement), libvirt.OptString{namespace}, libvirt.DomainAffectLive)
	return err == nil
}

// terminate ends the process of the machine, and lets it write its bitmaps.
func (m Machine) terminate() error {
	return m.rpc.DomainDestroyFlags(m.domain, libvirt.DomainDestroyGraceful)
}

// freeze returns the number of file systems that the guest has frozen.
func (m Machine) freeze() (int32, error) { return m.rpc.DomainFsfreeze(m.domain, nil, 0) }

// thaw returns the number of file systems that were frozen.
func (m Machine) thaw() (int32, error) { return m.rpc.DomainFsthaw(m.domain, nil, 0) }

// unanswered reports whether the guest agent may still carry out a command that has failed.
func unanswered(err error) bool {
	fromDaemon := errors.As(err, new(libvirt.Error))
	noAgentReply := hasCode(err, libvirt.ErrAgentUnresponsive) ||
		hasCode(err, libvirt.ErrAgentUnsynced) || hasCode(err, libvirt.ErrAgentCommandTimeout)
	return !fromDaemon || noAgentReply
}

func hasCode(err error, code libvirt.ErrorNumber) bool {
	e, is := errors.AsType[libvirt.Error](err)
	return is && e.Code == uint32(code)
}

// beginBackup starts a job, and creates a checkpoint at the same instant unless that is "".
func (m Machine) beginBackup(job, checkpoint string) error {
	var optional libvirt.OptString
	if checkpoint != "" {
		optional = append(optional, checkpoint)
	}
	return m.rpc.DomainBackupBegin(m.domain, job, optional, 0)
}

// backupJob returns nil if the machine has no backup job.
func (m Machine) backupJob() (*libvirtxml.DomainBackup, error) {
	text, err := m.rpc.DomainBackupGetXMLDesc(m.domain, 0)
	if hasCode(err, libvirt.ErrNoDomainBackup) || libvirt.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	job := new(libvirtxml.DomainBackup)
	return job, job.Unmarshal(text)
}

// hasJob reports whether a backup, a migration or a dump of the active machine is running.
func (m Machine) hasJob() (bool, error) {
	kind, _, err := m.rpc.DomainGetJobStats(m.domain, 0)
	return libvirt.DomainJobType(kind) != libvirt.DomainJobNone, err
}

func (m Machine) abortJob() error { return m.rpc.DomainAbortJob(m.domain) }

func (m Machine) checkpointNames() ([]string, error) {
	all, _, err := m.rpc.DomainListAllCheckpoints(m.domain, 1, 0)
	names := make([]string, len(all))
	for i, c := range all {
		names[i] = c.Name
	}
	return names, err
}

func (m Machine) snapshots() (int32, error) {
	return m.rpc.DomainSnapshotNum(m.domain, uint32(libvirt.DomainSnapshotListInternal))
}

func (m Machine) createCheckpoint(checkpoint string) error {
	_, err := m.rpc.DomainCheckpointCreateXML(m.domain, checkpoint, 0)
	return err
}

// recordCheckpoint replaces libvirt's record of a checkpoint, and changes no bitmap.
func (m Machine) recordCheckpoint(checkpoint string) error {
	_, err := m.rpc.DomainCheckpointCreateXML(m.domain, checkpoint, uint32(libvirt.DomainCheckpointCreateRedefine))
	return err
}

// validateCheckpoint is recordCheckpoint if all bitmaps of the checkpoint are intact. It reports whether they are.
func (m Machine) validateCheckpoint(checkpoint string) (bool, error) {
	const flags = libvirt.DomainCheckpointCreateRedefine | libvirt.DomainCheckpointCreateRedefineValidate
	_, err := m.rpc.DomainCheckpointCreateXML(m.domain, checkpoint, uint32(flags))
	if hasCode(err, libvirt.ErrCheckpointInconsistent) {
		return false, nil
	}
	return err == nil, err
}

// deleteCheckpoint deletes the record and the bitmaps. It changes nothing if a bitmap is missing.
func (m Machine) deleteCheckpoint(name string) error {
	return m.rpc.DomainCheckpointDelete(libvirt.DomainCheckpoint{Name: name, Dom: m.domain}, 0)
}

// forgetCheckpoint deletes only libvirt's record, if there is one.
func (m Machine) forgetCheckpoint(name string) error {
	err := m.rpc.DomainCheckpointDelete(libvirt.DomainCheckpoint{Name: name, Dom: m.domain}, libvirt.DomainCheckpointDeleteMetadataOnly)
	if hasCode(err, libvirt.ErrNoDomainCheckpoint) {
		return nil
	}
	return err
}

// End of backups.

// Starts: pools, definitions and block jobs.

// Define creates a persistent machine, or replaces the definition of the machine with that name and UUID.
func (h *Hypervisor) Define(d *libvirtxml.Domain) error {
	text, err := d.Marshal()
	if err == nil {
		_, err = h.rpc.DomainDefineXML(text)
	}
	return err
}

// withSecrets is Definition with the passwords of consoles, so that it can be defined again.
func (m Machine) withSecrets() (*libvirtxml.Domain, error) {
	return m.describe(libvirt.DomainXMLInactive | libvirt.DomainXMLSecure)
}

// Undefine removes the definition, with libvirt's records of checkpoints and snapshots and with the saved memory. The
// disks, the UEFI variables and the state of the TPM stay.
func (m Machine) Undefine() error {
	return m.rpc.DomainUndefineFlags(m.domain, libvirt.DomainUndefineManagedSave|libvirt.DomainUndefineKeepNvram|libvirt.DomainUndefineKeepTpm|
		libvirt.DomainUndefineSnapshotsMetadata|libvirt.DomainUndefineCheckpointsMetadata)
}

// AgentAnswers returns an error unless the guest agent of a machine answers within a few seconds.
func AgentAnswers(h *Hypervisor, name string) error {
	const seconds = 3
	m, err := h.Machine(name)
	if err == nil {
		_, err = h.rpc.QEMUDomainAgentCommand(m.domain, `{"execute":"guest-ping"}`, seconds, 0)
	}
	return err
}

// pull begins to copy the backing stores of a disk into it.
func (m Machine) pull(disk string) error { return m.rpc.DomainBlockPull(m.domain, disk, 0, 0) }

// blockJob reports whether a disk has a block job, and the offset that it has reached.
func (m Machine) blockJob(disk string) (found bool, done int64, err error) {
	n, _, _, at, _, err := m.rpc.DomainGetBlockJobInfo(m.domain, disk, 0)
	return n > 0, int64(at), err
}

func (m Machine) abortBlockJob(disk string) error {
	return m.rpc.DomainBlockJobAbort(m.domain, disk, 0)
}

// endedCleanly reports whether QEMU is known to have closed the images of a machine that is shut off.
func (m Machine) endedCleanly() (bool, error) {
	state, reason, err := m.rpc.DomainGetState(m.domain, 0)
	r := libvirt.DomainShutoffReason(reason)
	return libvirt.DomainState(state) == libvirt.DomainShutoff && (r == libvirt.DomainShutoffShutdown || r == libvirt.DomainShutoffSaved), err
}

// flush writes QEMU's caches of the image with an index of the live definition. libvirt has no call for that.
func (m Machine) flush(index uint) error {
	return m.imageCommand(fmt.Sprintf("libvirt-%d-format flush", index))
}

// imageCommand runs qemu-io in the monitor, which reports an unknown image, but no error of the command itself.
func (m Machine) imageCommand(arguments string) error {
	const humanMonitor = 1
	output, err := m.rpc.QEMUDomainMonitorCommand(m.domain, "qemu-io "+arguments, humanMonitor)
	if err == nil && output != "" {
		err = errors.New(output)
	}
	return err
}

// identities returns all machines.
func (h *Hypervisor) identities() ([]Identity, error) {
	running, _, err := h.rpc.ConnectListAllDomains(1, libvirt.ConnectListDomainsRunning)
	if err != nil {
		return nil, err
	}
	domains, _, err := h.rpc.ConnectListAllDomains(1, 0)
	all := make([]Identity, len(domains))
	for i, d := range domains {
		all[i] = Identity{d.Name, uuidText(d.UUID), d.ID > 0, slices.Contains(running, d)}
	}
	return all, err
}

// networks returns the names of libvirt's active networks.
func (h *Hypervisor) networks() (names []string, err error) {
	all, _, err := h.rpc.ConnectListAllNetworks(1, libvirt.ConnectListNetworksActive)
	for _, n := range all {
		names = append(names, n.Name)
	}
	return names, err
}

// machineCapabilities returns those of the default emulator.
func (h *Hypervisor) machineCapabilities() (*libvirtxml.DomainCaps, error) {
	text, err := h.rpc.ConnectGetDomainCapabilities(nil, nil, nil, nil, 0)
	if err != nil {
		return nil, err
	}
	c := new(libvirtxml.DomainCaps)
	return c, c.Unmarshal(text)
}

// filters returns the names of the network filters. A daemon without that driver has none.
func (h *Hypervisor) filters() (names []string) {
	all, _, _ := h.rpc.ConnectListAllNwfilters(1, 0)
	for _, f := range all {
		names = append(names, f.Name)
	}
	return names
}

// secrets returns the UUIDs and the usages of the secrets that can encrypt a volume.
func (h *Hypervisor) secrets() (names []string, err error) {
	all, _, err := h.rpc.ConnectListAllSecrets(1, 0)
	for _, s := range all {
		switch libvirt.SecretUsageType(s.UsageType) {
		case libvirt.SecretUsageTypeNone:
			names = append(names, uuidText(s.UUID))
		case libvirt.SecretUsageTypeVolume:
			names = append(names, uuidText(s.UUID), s.UsageID)
		}
	}
	return names, err
}

// secretUUID returns the UUID of a secret that a disk may name by its usage.
func (h *Hypervisor) secretUUID(s libvirtxml.DomainDiskSecret) string {
	if s.UUID != "" {
		return s.UUID
	}
	found, _ := h.rpc.SecretLookupByUsage(int32(libvirt.SecretUsageTypeVolume), s.Usage) // the use of a wrong UUID fails
	return uuidText(found.UUID)
}

// availableMemory returns the bytes of the host's memory that are free or used as a cache.
func (h *Hypervisor) availableMemory() (available uint64, err error) {
	const allCells = -1
	_, count, err := h.rpc.NodeGetMemoryStats(0, allCells, 0)
	if err != nil {
		return 0, err
	}
	stats, _, err := h.rpc.NodeGetMemoryStats(count, allCells, 0)
	for _, s := range stats {
		if s.Field != "total" {
			available += s.Value << 10
		}
	}
	return available, err
}

// pools returns the active storage pools, with the figures of their last refresh.
func (h *Hypervisor) pools() (all []libvirtxml.StoragePool, err error) {
	pools, _, err := h.rpc.ConnectListAllStoragePools(1, libvirt.ConnectListStoragePoolsActive)
	for _, p := range pools {
		var pool libvirtxml.StoragePool
		if text, err := h.rpc.StoragePoolGetXMLDesc(p, 0); err == nil && pool.Unmarshal(text) == nil { // otherwise it can't be used
			all = append(all, pool)
		}
	}
	return all, err
}

// volumes returns the names of the volumes in an active pool.
func (h *Hypervisor) volumes(pool string) (names []string, err error) {
	p, err := h.rpc.StoragePoolLookupByName(pool)
	if err != nil {
		return nil, err
	}
	_ = h.rpc.StoragePoolRefresh(p, 0) // it finds files that were deleted by hand, but fails while a volume is being created
	all, _, err := h.rpc.StoragePoolListAllVolumes(p, 1, 0)
	for _, v := range all {
		names = append(names, v.Name)
	}
	return names, err
}

// createVolume returns the path of a new volume. content may be nil.
func (h *Hypervisor) createVolume(pool string, v libvirtxml.StorageVolume, content []byte) (path string, err error) {
	p, err := h.rpc.StoragePoolLookupByName(pool)
	if err != nil {
		return "", err
	}
	text, err := v.Marshal()
	if err != nil {
		return "", err
	}
	created, err := h.rpc.StorageVolCreateXML(p, text, 0)
	if err == nil && content != nil {
		err = h.rpc.StorageVolUpload(created, bytes.NewReader(content), 0, uint64(len(content)), 0)
	}
	if err != nil {
		return "", err
	}
	return h.rpc.StorageVolGetPath(created)
}

func (h *Hypervisor) deleteVolume(pool, name string) error {
	p, err := h.rpc.StoragePoolLookupByName(pool)
	if err != nil {
		return err
	}
	v, err := h.rpc.StorageVolLookupByName(p, name)
	if err != nil {
		return err
	}
	return h.rpc.StorageVolDelete(v, 0)
}

// End of starts.

// Fences: shutdown, pause and autostart.

// Instance returns the number of the machine's process at the time of Hypervisor.Machine, or -1 if it had none. Each start
// has another number, until the host restarts.
func (m Machine) Instance() int32 { return m.domain.ID }

// Start boots a machine that is shut off.
func (m Machine) Start() error { return m.rpc.DomainCreate(m.domain) }

// Shutdown asks the guest to shut down: through its agent, or else by ACPI. The guest can ignore that.
func (m Machine) Shutdown() error { return m.rpc.DomainShutdown(m.domain) }

// Destroy ends the process of the machine, like a loss of power.
func (m Machine) Destroy() error { return m.rpc.DomainDestroy(m.domain) }

// Pause stops the processors of the guest.
func (m Machine) Pause() error { return m.rpc.DomainSuspend(m.domain) }

// Resume ends a pause.
func (m Machine) Resume() error { return m.rpc.DomainResume(m.domain) }

// Persistent reports whether the machine stays defined when it is shut off.
func (m Machine) Persistent() (bool, error) {
	is, err := m.rpc.DomainIsPersistent(m.domain)
	return is != 0, err
}

// Autostart reports whether libvirt starts the machine with its host.
func (m Machine) Autostart() (bool, error) {
	on, err := m.rpc.DomainGetAutostart(m.domain)
	return on != 0, err
}

// SetAutostart changes that.
func (m Machine) SetAutostart(on bool) error {
	if on {
		return m.rpc.DomainSetAutostart(m.domain, 1)
	}
	return m.rpc.DomainSetAutostart(m.domain, 0)
}

// End of fences.

// Drills: transient machines.

// createTransient boots a machine without defining it. It ends with the connection.
func (h *Hypervisor) createTransient(d *libvirtxml.Domain) error {
	text, err := d.Marshal()
	if err == nil {
		_, err = h.rpc.DomainCreateXML(text, libvirt.DomainStartAutodestroy)
	}
	return err
}

// End of drills.
