package main

import (
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/lab/host"
)

// session takes the place of a test for the test kit. It has a host of its own, so it needs root.
type session struct {
	*host.Host
	cleanups []func()
	failed   bool
}

// inSession calls a function, and then ends all programs that it has started.
func inSession(f func(s *session)) {
	s := &session{Host: must(host.New("bench")), failed: true}
	defer func() {
		for _, cleanup := range slices.Backward(s.cleanups) {
			cleanup()
		}
		check(s.Close())
	}()
	f(s)
	s.failed = false
}

func (s *session) Helper()                           {}
func (s *session) Cleanup(f func())                  { s.cleanups = append(s.cleanups, f) }
func (s *session) Failed() bool                      { return s.failed }
func (s *session) Logf(format string, args ...any)   { fmt.Fprintf(os.Stderr, format+"\n", args...) }
func (s *session) Errorf(format string, args ...any) { s.Logf(format, args...) }
func (s *session) Fatalf(format string, args ...any) { check(fmt.Errorf(format, args...)) }

// cpuTime returns the processor time of a process. Unlike a request for metrics, it costs a node nothing.
func cpuTime(pid int) time.Duration {
	var t unix.Timespec
	check(unix.ClockGettime(int32(^pid<<3|2), &t)) // the ID from clock_getcpuclockid(3)
	return time.Duration(t.Nano())
}
