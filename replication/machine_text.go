package replication

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var reasonTexts = map[backup.Reason]string{
	backup.Reason(machine.NoAgent):       "no guest agent",
	backup.Reason(machine.AgentSilent):   "the guest agent did not answer",
	backup.Reason(machine.AgentRefused):  "the guest agent froze no file system",
	backup.Reason(machine.ThawedEarly):   "the freeze may have ended too early",
	backup.Reason(machine.NotRunning):    "the machine was paused or saved",
	backup.Reason(machine.PoweredOff):    "the machine had crashed or was powered off",
	backup.Reason(machine.NoBitmaps):     "the image can't keep a bitmap",
	backup.Reason(machine.BitmapMissing): "no bitmap, as after a crash or with a replaced image",
	backup.Reason(machine.BitmapBroken):  "the bitmap was broken, as after a crash",
	backup.Reason(machine.OtherImage):    "another image",
	backup.NewDisk:                       "first backup",
	backup.Shrunk:                        "it has shrunk",
	backup.BaseDamaged:                   "the recovery point before was damaged",
	backup.FullRun:                       "full run",
}

// reasonText also has a text for the reasons of later releases.
func reasonText(r backup.Reason) string { return cmp.Or(reasonTexts[r], string(r)) }

// ConsistencyText describes the state of the file systems in a recovery point.
func ConsistencyText(s backup.MachineState) string {
	switch s.Consistency {
	case backup.Frozen:
		return fmt.Sprintf("file systems frozen for %.1f s", max(s.Frozen.Seconds(), 0.1))
	case backup.ShutOff:
		return "shut off"
	}
	return "crash-consistent: " + reasonText(s.Cause)
}

// ReadTexts returns the reasons why disks were read in full. It names the disks unless all have the same reason.
func ReadTexts(n backup.MachineNote) (texts []string) {
	disks := map[backup.Reason][]string{}
	for _, d := range n.Disks {
		disks[d.Reason] = append(disks[d.Reason], d.Name)
	}
	for _, reason := range words.Unique(words.Each(n.Disks, func(d backup.DiskNote) backup.Reason { return d.Reason })) {
		if reason == "" {
			continue
		}
		text := "read in full: " + reasonText(reason)
		if len(disks) > 1 {
			text = strings.Join(disks[reason], ", ") + " " + text
		}
		texts = append(texts, text)
	}
	if missed := n.Missed(); missed > 0 {
		texts = append(texts, "the bitmaps had missed "+words.Bytes(float64(missed)))
	}
	return texts
}

// machineWarning returns the reason why the recovery point of a machine is only crash-consistent, or "".
func machineWarning(n *backup.MachineNote) string {
	if n == nil || n.Consistency != backup.CrashConsistent {
		return ""
	}
	return ConsistencyText(n.MachineState) + words.Prefix(": ", policy.Printable(n.AgentError))
}

// missedAlarm returns the alarm about changes that the bitmaps did not have, or the zero value.
func (s Status) missedAlarm() policy.AlarmStatus {
	if s.Machine.Missed == 0 {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmChangesMissed, Stage: 1, Since: s.Machine.MissedAt,
		Title: fmt.Sprintf("earlier recovery points of %s may lack changes", s.Dataset),
		Reason: fmt.Sprintf("the full run of %s UTC found and stored %s that the bitmaps had missed",
			s.Machine.MissedAt.UTC().Format(time.DateTime), words.Bytes(float64(s.Machine.Missed))),
		Remedy:  fmt.Sprintf("Find the program that wrote to the images past QEMU. Then end the alarm with 'pharos replication run %s --full'", s.Dataset),
		Command: "pharos backup list " + s.Dataset + " --from " + s.Target,
	}
}

// frozenAlarms returns the alarms about the guests on this node's hypervisor that a backup could not thaw.
func (c Config) frozenAlarms() (list []policy.AlarmStatus) {
	for _, name := range c.machineNames() {
		if since := machine.FrozenSince(c.ScratchFolder(), name); !since.IsZero() {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmMachineFrozen, Severity: policy.Critical, Stage: 1, Cause: "machine-frozen/" + name, Since: since,
				Title:   fmt.Sprintf("the file systems of the machine %s may be frozen", name),
				Reason:  "its guest agent has not confirmed the thaw after a backup, and " + c.Node + " keeps trying",
				Remedy:  "Check that libvirt and the guest agent run. If the guest hangs, restart it",
				Command: "virsh domfsthaw " + name,
			})
		}
	}
	return list
}
