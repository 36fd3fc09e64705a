package testkit

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// TestStallsAreRecorded stops a process that records stalls, as a hypervisor stops its guest.
func TestStallsAreRecorded(t *testing.T) {
	const recorder = "TEST_RECORDER"
	if path := os.Getenv(recorder); path != "" {
		t.Fatal(RecordStalls(t.Context(), path))
	}
	path := filepath.Join(t.TempDir(), "stalls")
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), recorder+"="+path)
	p := Start(t, nil, cmd, NewLog(t, "the recorder"))
	Until(t, "the recorder runs", func() bool {
		info, err := os.Stat(path + ".sync")
		return err == nil && info.Size() > 0
	})
	begun := time.Now()
	must(t, p.Signal(syscall.SIGSTOP))
	time.Sleep(2 * time.Second)
	must(t, p.Signal(syscall.SIGCONT))
	Until(t, "a stall of a second is recorded", func() bool { return stalled(Log(path).Text(), begun, time.Now()) >= time.Second })
}
