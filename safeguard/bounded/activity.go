package bounded

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// activityInterval is the time between two measurements of a program.
const activityInterval = 2 * time.Second

// ReportActivity calls supervise.Progressed while a process and its descendants work, until ctx ends. An idle server or a
// script that polls does not count: work is a fifth of a processor, or 100 kB/s to or from disks.
func ReportActivity(ctx context.Context, pid int) {
	const ticksPerSecond = 100 // USER_HZ
	const leastTicks, leastBytes = ticksPerSecond / 5, 100_000
	var last activity
	for supervise.WatchesProgress(ctx) && supervise.Sleep(ctx, activityInterval) {
		now, seconds := measure(pid), int64(activityInterval/time.Second)
		if now.ticks-last.ticks >= leastTicks*seconds || now.bytes-last.bytes >= leastBytes*seconds {
			supervise.Progressed(ctx)
		}
		last = now
	}
}

// activity is the use of processors and disks, with that of the children that have ended.
type activity struct{ ticks, bytes int64 }

// measure returns the activity of a process and its descendants, as far as this user may read it. See proc(5).
func measure(root int) (sum activity) {
	const parent, firstTicks, endOfTicks = 1, 11, 15 // the fields of stat after the name
	children, fields := map[string][]string{}, map[string][]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // it may have ended
		if all := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:])); len(all) >= endOfTicks {
			pid := filepath.Base(filepath.Dir(file))
			children[all[parent]], fields[pid] = append(children[all[parent]], pid), all[firstTicks:endOfTicks]
		}
	}
	for queue := []string{strconv.Itoa(root)}; len(queue) > 0; queue = queue[1:] {
		pid := queue[0]
		for _, field := range fields[pid] {
			ticks, _ := strconv.ParseInt(field, 10, 64)
			sum.ticks += ticks
		}
		text, _ := os.ReadFile("/proc/" + pid + "/io")
		_, disks, _ := strings.Cut(string(text), "read_bytes:")
		var read, written int64
		_, _ = fmt.Sscanf(disks, " %d\nwrite_bytes: %d", &read, &written)
		sum.bytes += read + written
		queue = append(queue, children[pid]...)
		delete(children, pid) // a number may have been used again during the reading
	}
	return sum
}
