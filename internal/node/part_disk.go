package node

import (
	"fmt"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

func (n *Node) diskPart(*builder) (part, error) {
	return part{
		name: "disk", run: n.disk.Run, stopWithin: stopWithin,
		fixed:  func(s *config.Settings) []setting { return []setting{{"data_dir", s.DataDir}} },
		alarms: n.diskAlarms, metrics: n.diskMetrics,
	}, nil
}

func (n *Node) diskAlarms() []policy.AlarmStatus {
	all := []policy.AlarmStatus{}
	d := n.disk.State()
	if err := d.Trouble(); err != nil {
		title := "the disk is not writable, and orders are rejected"
		if n.opt.Volatile {
			title = "the disk is not writable, and orders are kept in memory only"
		}
		since := d.Since
		if d.Failing == nil {
			since = d.Busy
		}
		all = append(all, policy.AlarmStatus{
			Code: policy.AlarmDiskFailing, Severity: policy.Warning, Cause: "disk", Since: since,
			Title: title, Error: err.Error(),
			Remedy: "repair the data folder; the node tries again every few seconds",
		})
	}
	if d.Damaged != nil {
		a := policy.AlarmStatus{
			Code: policy.AlarmDiskDamaged, Severity: policy.Warning, Cause: "disk-damaged", Since: d.Found, Fault: *d.Damaged,
			Remedy:  "repeat the orders that are missing",
			Command: "pharos override list",
		}
		if d.Rebuilt {
			a.Effect = "no order was lost: the database was written again from memory"
			a.Remedy, a.Command = "", fmt.Sprintf("pharos alarm ack %s/disk-damaged", n.state().running.settings.Node.Name)
		}
		all = append(all, a)
	}
	return all
}

var (
	descEntries     = desc("entries", "Orders, moves and other entries on disk, by kind.", "kind")
	descDiskFailing = desc("disk_failing", "1 while the data folder is not writable and orders are rejected.")
	descDiskDamaged = desc("disk_damaged", "1 if the data folder was found damaged since the start.")
	descDiskPending = desc("disk_pending_writes", "Entries and health that wait to be written.")
	descDiskBytes   = desc("disk_bytes", "Size of the database file.")
)

func (n *Node) diskMetrics(out scrape) {
	d := n.disk.State()
	for kind, count := range d.Entries {
		out.gauge(descEntries, float64(count), string(kind))
	}
	out.gauge(descDiskFailing, boolValue(d.Trouble() != nil))
	out.gauge(descDiskDamaged, boolValue(d.Damaged != nil))
	out.gauge(descDiskPending, float64(d.Pending))
	out.gauge(descDiskBytes, float64(d.Size))
}
