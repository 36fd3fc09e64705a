package testkit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// StallsVariable names the file in which RecordStalls writes. Without it, no stall excuses a test.
const StallsVariable = "PHAROS_STALLS"

// Inconclusive is the key of the attribute (testing.T.Attr) of a test that has missed a time limit
// during a stall. Its value is the time for which the machine stalled.
const Inconclusive = "inconclusive"

// shortestStall is far more than a busy but healthy machine needs to wake a thread or to sync a file.
const shortestStall = 250 * time.Millisecond

// RecordStalls appends a line to a file whenever the scheduler or the disk stalls, until the context
// ends. A line has the start and the end, in nanoseconds since 1970.
func RecordStalls(ctx context.Context, path string) error {
	record, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	probe, err := os.Create(path + ".sync")
	if err != nil {
		return errors.Join(err, record.Close())
	}
	watch := func(pause time.Duration, work func()) {
		for due := time.Now(); ctx.Err() == nil; due = due.Add(pause) {
			time.Sleep(time.Until(due))
			work()
			now := time.Now()
			if now.Sub(due) >= shortestStall {
				_, _ = fmt.Fprintln(record, due.UnixNano(), now.UnixNano()) // a lost line only makes a test fail
			}
			due = now
		}
	}
	var both sync.WaitGroup
	both.Go(func() { watch(20*time.Millisecond, func() {}) })
	both.Go(func() {
		watch(time.Second, func() {
			_, _ = probe.WriteAt([]byte{1}, 0)
			_ = probe.Sync()
		})
	})
	both.Wait()
	return errors.Join(record.Close(), probe.Close(), os.Remove(probe.Name()))
}

// stalled returns how long the machine stalled between two times. Stalls that overlap count once.
func stalled(record string, from, to time.Time) (sum time.Duration) {
	lines := strings.Split(record, "\n")
	end := to.UnixNano()
	for _, line := range slices.Backward(lines) { // the lines are in the order of their ends
		var first, last int64
		if _, err := fmt.Sscan(line, &first, &last); err != nil {
			continue
		}
		if first, last = max(first, from.UnixNano()), min(last, end); first < last {
			sum, end = sum+time.Duration(last-first), first
		}
	}
	return sum
}

// recordedStalls returns how long the machine stalled between two times, and 0 if there is no record.
func recordedStalls(from, to time.Time) time.Duration {
	record, _ := os.ReadFile(os.Getenv(StallsVariable))
	return stalled(string(record), from, to)
}

// endInconclusive makes a test inconclusive in its cleanup. So its checks of data and writers still
// run, and still fail it.
func endInconclusive(t TB, stall time.Duration, problem error) {
	t.Helper()
	test, is := t.(testing.TB)
	if !is {
		t.Errorf("%v", problem)
		return
	}
	test.Cleanup(func() {
		test.Attr(Inconclusive, stall.String())
		test.Skipf("inconclusive: the machine stalled for %s: %v", stall.Round(time.Millisecond), problem)
	})
}

// InTime fails the test if something that began at a time took longer than its limit. If stalls of the
// machine explain the whole excess, the test ends as inconclusive instead.
//
// Use it only for time limits, never for lost data or two writers.
func InTime(t TB, subject string, begun time.Time, took, limit time.Duration) {
	t.Helper()
	if took <= limit {
		return
	}
	problem := fmt.Errorf("%s took %s, expected at most %s", subject, took.Round(time.Millisecond), limit)
	if stall := recordedStalls(begun, begun.Add(took)); stall >= took-limit {
		endInconclusive(t, stall, problem)
	} else {
		t.Errorf("%v", problem)
	}
}
