package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/clockguard"
	"github.com/scloudstack/pharos/policy/words"
)

func (d *doctor) clocks() {
	for _, p := range d.peers {
		d.start(string(p.Name), func(context.Context) Finding { return clockOf(p) })
	}
}

// clockOf uses the offset that the running node has measured, and otherwise a STAMP packet.
func clockOf(p *peer) Finding {
	m, known := p.member()
	if known && m.Offset != nil {
		return judgeOffset(time.Duration(*m.Offset))
	}
	if p.stamp != nil {
		if offset, err := p.stamp(); err == nil {
			return judgeOffset(offset)
		}
	}
	if known && m.State == api.Alive {
		return passed("differs by less than %s", words.Duration(clockguard.Tolerance))
	}
	return notTested("this host gets no time from it", afterStart)
}

func judgeOffset(offset time.Duration) Finding {
	if offset.Abs() <= clockguard.Tolerance {
		return passed("differs by %s", words.Duration(offset.Abs()))
	}
	direction := "ahead of"
	if offset < 0 {
		direction = "behind"
	}
	return failed(fmt.Sprintf("its clock is %s %s that of this host", words.Duration(offset.Abs()), direction),
		"synchronize both hosts with NTP: timedatectl set-ntp true")
}
