package zones

import "time"

// timeSlice is the time for which loading uses a core before it yields.
const timeSlice = 200 * time.Microsecond

// pacer calls yield after about each timeSlice of work.
type pacer struct {
	yield func()
	last  time.Time
	ticks uint
}

func newPacer(yield func()) *pacer { return &pacer{yield: yield, last: time.Now()} }

// tick must be called after each few microseconds of work, such as a record.
func (p *pacer) tick() {
	p.ticks++
	if p.ticks%16 == 0 {
		p.check()
	}
}

// check must be called after longer work, such as a signature.
func (p *pacer) check() {
	if p.yield != nil && time.Since(p.last) >= timeSlice {
		p.yield()
		p.last = time.Now()
	}
}

// Pause is a yield for loading beside threads that answer queries. It sleeps, because after
// runtime.Gosched the scheduler returns the core before it polls the network for other work. A
// shorter sleep would end before that too.
func Pause() { time.Sleep(100 * time.Microsecond) }
