package node

import (
	"encoding/json"

	"github.com/scloudstack/pharos/internal/clockguard"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
)

var descClockTrusted = desc("clock_trusted", "1 if this node trusts its clock, 0 while it deletes and expires nothing by age.")

// clockPart shows whether the node trusts its clock.
func (n *Node) clockPart(*builder) (part, error) {
	guard := n.loop.Clock
	return part{
		name:    "clock",
		alarms:  func() []policy.AlarmStatus { return guard.Alarms(clock()) },
		metrics: func(out scrape) { out.gauge(descClockTrusted, boolValue(guard.Trusted(clock()))) },
	}, nil
}

// saveClock writes changed doubts about the clock to disk, so that a restart does not end them.
func (l *loop) saveClock() {
	m := l.Clock.Memory()
	if m == l.clockMark {
		return
	}
	l.clockMark = m
	if text, err := json.Marshal(m); err == nil { // it fails only after the year 9999
		l.disk.Mark(disk.Marks{Clock: text})
	}
}

// clockMemory returns the state of the clock in a data folder.
func clockMemory(st disk.Stored) (m clockguard.Memory) {
	_ = json.Unmarshal(st.Marks.Clock, &m) // it is missing if the clock was always trusted
	return m
}
