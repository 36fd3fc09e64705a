package wan

import (
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestHostDeniesPriority runs on a thread without CAP_SYS_NICE, as some hosts give root: the emulator
// uses coarse mode and names the reason.
func TestHostDeniesPriority(t *testing.T) {
	tier.System(t)
	e := emulator{mode: Precise}
	var warnings strings.Builder
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		err := dropNice()
		if err == nil {
			err = e.prioritize(&warnings)
		}
		done <- err
	}()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if e.mode != Coarse {
		t.Errorf("mode %s, want %s", e.mode, Coarse)
	}
	for _, want := range []string{
		"denies real-time scheduling (sched_setattr: operation not permitted): using coarse mode",
		"denies a higher priority (setpriority: permission denied)",
	} {
		if !strings.Contains(warnings.String(), want) {
			t.Errorf("no %q in the warnings:\n%s", want, &warnings)
		}
	}
}

// dropNice takes CAP_SYS_NICE from the calling thread, and the limits that permit priorities without it.
func dropNice() error {
	for _, limit := range []int{unix.RLIMIT_NICE, unix.RLIMIT_RTPRIO} {
		if err := unix.Setrlimit(limit, &unix.Rlimit{}); err != nil {
			return err
		}
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if err := unix.Capget(&header, &data[0]); err != nil {
		return err
	}
	data[0].Effective &^= 1 << unix.CAP_SYS_NICE
	return unix.Capset(&header, &data[0])
}
