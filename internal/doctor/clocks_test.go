package doctor

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/internal/clockguard"
)

func TestClockOffsets(t *testing.T) {
	t.Parallel()
	const remedy = "synchronize both hosts with NTP: timedatectl set-ntp true"
	for offset, want := range map[time.Duration]Finding{
		-time.Second:         passed("differs by 1s"),
		clockguard.Tolerance: passed("differs by 1m"),
		2 * time.Minute:      failed("its clock is 2m ahead of that of this host", remedy),
		-2 * time.Minute:     failed("its clock is 2m behind that of this host", remedy),
	} {
		if diff := cmp.Diff(want, judgeOffset(offset)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", offset, diff)
		}
	}
}
