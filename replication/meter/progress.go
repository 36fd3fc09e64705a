package meter

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/store"
)

// Progress counts the objects that a run found to copy or to compare, and those that are done.
type Progress struct {
	Objects, Bytes         atomic.Int64
	DoneObjects, DoneBytes atomic.Int64
	Steps                  atomic.Int64 // of work that has no size
	Started                time.Time
	// Next is set when the work continues with another phase, which then does the counting.
	Next atomic.Pointer[Phase]
}

// Phase is a part of the restore of a database: first the base backup, then the log, whose size is not known.
type Phase struct {
	Log  bool
	Time time.Time // of the base backup, or to which the log is restored; zero for all of the log
	Progress
}

// ContinueWith starts the next phase.
func (p *Progress) ContinueWith(next *Phase) {
	next.Started = time.Now()
	p.Next.Store(next)
}

// Find counts an object, and its size if its content must be read.
func (p *Progress) Find(o store.Object, reads bool) {
	p.Objects.Add(1)
	if reads {
		p.Bytes.Add(o.Size)
	}
}

// Found implements backup.Progress. Files count as objects.
func (p *Progress) Found(files, bytes int64) {
	p.Objects.Store(p.DoneObjects.Load() + files)
	p.Bytes.Store(p.DoneBytes.Load() + bytes)
}

// Done implements backup.Progress.
func (p *Progress) Done(files, bytes int64) {
	p.DoneObjects.Add(files)
	p.DoneBytes.Add(bytes)
}

// Advance counts work whose amount is not known exactly.
func (p *Progress) Advance(bytes int) {
	if done := p.DoneBytes.Add(int64(bytes)); done > p.Bytes.Load() {
		p.Bytes.Store(done)
	}
}

// Amount is the progress of a run, or of several.
type Amount struct {
	Objects     int64         `json:"backlog_objects,omitempty"`
	Bytes       int64         `json:"backlog_bytes,omitempty"`
	DoneObjects int64         `json:"done_objects,omitempty"`
	DoneBytes   int64         `json:"done_bytes,omitempty"`
	Left        time.Duration `json:"left_ns,omitempty"` // until the backlog is done; 0 if not known
	Rate        int64         `json:"bytes_per_second,omitempty"`
}

// Share returns the part that is done, from 0 to 1.
func (a Amount) Share() float64 {
	done, rest := a.DoneBytes+requestCost*a.DoneObjects, a.Bytes+requestCost*a.Objects
	return float64(done) / float64(max(1, done+rest))
}

// Add returns the progress of two runs together.
func (a Amount) Add(b Amount) Amount {
	return Amount{
		a.Objects + b.Objects, a.Bytes + b.Bytes, a.DoneObjects + b.DoneObjects, a.DoneBytes + b.DoneBytes,
		max(a.Left, b.Left), a.Rate + b.Rate,
	}
}

// requestCost is the number of bytes that take as long as one more object.
const requestCost = 64 << 10

// Amount returns the progress until now, and the time that the rest takes at the same rate.
func (p *Progress) Amount(now time.Time) Amount {
	a := Amount{DoneObjects: p.DoneObjects.Load(), DoneBytes: p.DoneBytes.Load()}
	a.Objects = max(0, p.Objects.Load()-a.DoneObjects)
	a.Bytes = max(0, p.Bytes.Load()-a.DoneBytes) // failed attempts count too
	if passed := now.Sub(p.Started).Seconds(); passed >= 1 && a.DoneObjects+a.DoneBytes > 0 {
		a.Rate = int64(float64(a.DoneBytes) / passed)
		if !a.Unbounded() {
			a.Left = time.Duration(math.Ceil(passed*(1/a.Share()-1))) * time.Second
		}
	}
	return a
}

// Total returns the Amount of all phases, with the rate and the remaining time of the current phase.
func (p *Progress) Total(now time.Time) Amount {
	a, next := p.Amount(now), p.Next.Load()
	if next == nil {
		return a
	}
	a.Rate, a.Left = 0, 0
	return a.Add(next.Total(now))
}

// Unbounded reports whether the work is a stream whose size is not known, or was estimated too low.
func (a Amount) Unbounded() bool { return a.Objects <= 1 && a.Bytes == 0 && a.DoneBytes > 0 }

// Text returns the progress of an action, as far as it is known: "120 GB of 500 GB restored, 95 MB/s, 1h7m left".
func (a Amount) Text(done string) string {
	text := words.Bytes(float64(a.DoneBytes)) + " " + done + " so far"
	if a.Bytes > 0 {
		text = words.Bytes(float64(a.DoneBytes)) + " of " + words.Bytes(float64(a.DoneBytes+a.Bytes)) + " " + done
	}
	return text + a.Pace()
}

// Pace returns the rate and the remaining time, each after a comma; "" if they are not known.
func (a Amount) Pace() (text string) {
	if a.Rate > 0 {
		text = ", " + words.Bytes(float64(a.Rate)) + "/s"
	}
	if a.Left > 0 {
		text += ", " + words.Duration(a.Left) + " left"
	}
	return text
}
