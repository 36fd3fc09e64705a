package lab

import (
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// grace is added to every deadline, because other programs may keep the machine busy.
const grace = time.Minute

// Eventually tries until f has no error. It fails after the time that an idle machine needs, and
// grace. Zero means now: it tries once.
func (l *Lab) Eventually(within time.Duration, f func() error) {
	l.t.Helper()
	if within == 0 {
		l.must(f())
		return
	}
	testkit.Within(l.t, within+grace, f)
}

// Steady wants no error of f for a time.
func (l *Lab) Steady(during time.Duration, f func() error) {
	l.t.Helper()
	l.must(testkit.Poll{For: during}.Always(f))
}
