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

// measure returns the activity of a process and its descendants, as far as this user may read it.
func measure(root int) (sum activity) {
	for _, p := range withDescendants(root) {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", p.pid))
		_, disks, _ := strings.Cut(string(text), "read_bytes:")
		var read, written int64
		_, _ = fmt.Sscanf(disks, " %d\nwrite_bytes: %d", &read, &written)
		sum.ticks += p.ticks
		sum.bytes += read + written
	}
	return sum
}

// process has the facts of /proc/PID/stat. See proc(5).
type process struct {
	pid, parent, group, session int
	ticks                       int64 // with those of the children that have ended
}

// withDescendants returns a process and its descendants, as far as this user may see them.
func withDescendants(root int) (found []process) {
	children := map[int][]process{}
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, file := range files {
		switch p, exists := readProcess(file); {
		case exists && p.pid == root:
			found = append(found, p)
		case exists:
			children[p.parent] = append(children[p.parent], p)
		}
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
	}
	return found
}

func readProcess(file string) (p process, exists bool) {
	const parent, group, session, firstTicks, endOfTicks = 1, 2, 3, 11, 15 // the fields after the name
	text, _ := os.ReadFile(file)                                           // it may have ended
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	if len(fields) < endOfTicks {
		return p, false
	}
	p.pid, _ = strconv.Atoi(filepath.Base(filepath.Dir(file)))
	p.parent, _ = strconv.Atoi(fields[parent])
	p.group, _ = strconv.Atoi(fields[group])
	p.session, _ = strconv.Atoi(fields[session])
	for _, field := range fields[firstTicks:endOfTicks] {
		ticks, _ := strconv.ParseInt(field, 10, 64)
		p.ticks += ticks
	}
	return p, true
}
