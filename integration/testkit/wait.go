package testkit

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Timeout is the usual limit of a wait. It ends a test that hangs, and says nothing about speed.
const Timeout = 3 * time.Minute

// Poll repeats a check. The zero value suits most tests.
type Poll struct {
	For time.Duration // 0: Timeout

	// Every is the pause between two checks. With 0 it is 20 to 200 ms, and longer after a slow
	// check: a check that starts a program would otherwise occupy a processor.
	Every time.Duration
}

// Until repeats a check until it returns nil. It returns the last error if the time is over, or if
// the check returns a Final error.
func (p Poll) Until(check func() error) error {
	for begun := time.Now(); ; {
		checked := time.Now()
		err := check()
		if err == nil || errors.As(err, new(final)) {
			return err
		}
		if took := time.Since(begun); took > cmp.Or(p.For, Timeout) {
			return fmt.Errorf("after %s: %w", took.Round(time.Millisecond), err)
		}
		time.Sleep(cmp.Or(p.Every, min(max(8*time.Since(checked), 20*time.Millisecond), 200*time.Millisecond)))
	}
}

// Always repeats a check for the whole time, at least once. It returns the first error.
func (p Poll) Always(check func() error) error {
	begun, during := time.Now(), p.For
	p.For = during + 24*time.Hour // the function below ends the loop
	return p.Until(func() error {
		if err := check(); err != nil {
			return Final(fmt.Errorf("after %s: %w", time.Since(begun).Round(time.Millisecond), err))
		}
		if time.Since(begun) < during {
			return errors.New("the time is not over")
		}
		return nil
	})
}

type final struct{ error }

func (f final) Unwrap() error { return f.error }

// Final marks an error that ends a wait at once, such as the exit of a server that should answer.
func Final(err error) error { return final{err} }

// Eventually waits until a check returns nil. It fails the test with the last error after Timeout.
func Eventually(t TB, check func() error) {
	t.Helper()
	Within(t, Timeout, check)
}

// Within is Eventually with another limit, for tests in which the time matters. Stalls of the machine
// prolong the wait. If the check succeeds only then, the test is inconclusive: see InTime. A check
// that never succeeds always fails the test, because it may be that of lost data.
func Within(t TB, limit time.Duration, check func() error) {
	t.Helper()
	begun := time.Now()
	err := Poll{For: limit}.Until(check)
	if lost := recordedStalls(begun, time.Now()); err != nil && !errors.As(err, new(final)) && lost > 0 {
		late := err
		if err = (Poll{For: lost}).Until(check); err == nil {
			endInconclusive(t, lost, late)
		}
	}
	must(t, err)
}

// Until waits until a condition is true. The text names the expected state.
func Until(t TB, expected string, condition func() bool) {
	t.Helper()
	Eventually(t, True(expected, condition))
}

// True returns a check that fails while a condition is false. The text names the expected state.
func True(expected string, condition func() bool) func() error {
	return func() error {
		if !condition() {
			return errors.New("still expected: " + expected)
		}
		return nil
	}
}

// Await returns the first value that fulfills a condition. It fails the test with the last value
// after Timeout.
func Await[T any](t TB, read func() T, condition func(T) bool) (value T) {
	t.Helper()
	Eventually(t, func() error {
		if value = read(); !condition(value) {
			return fmt.Errorf("found %+v", value)
		}
		return nil
	})
	return value
}
