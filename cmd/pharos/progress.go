package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/term"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/replication"
)

// progressBar shows the progress of copying on the error output: a bar on a terminal, else a line every 10 seconds.
type progressBar struct {
	w        io.Writer
	terminal bool
	last     time.Time // of the last line
}

const linesEvery = 10 * time.Second

func (a *app) progressBar() *progressBar {
	f, ok := a.err.(*os.File)
	return &progressBar{a.err, ok && term.IsTerminal(int(f.Fd())) && a.getenv("TERM") != "dumb", time.Now()}
}

func (b *progressBar) draw(a replication.Amount, now time.Time) {
	b.drawText(a.Share(), progressText(a), now)
}

func (b *progressBar) drawText(share float64, text string, now time.Time) {
	const width = 24
	switch {
	case b.terminal:
		done := int(share * width)
		fmt.Fprintf(b.w, "\r\x1b[K[%s%s] %s", strings.Repeat("#", done), strings.Repeat(".", width-done), text)
	case now.Sub(b.last) >= linesEvery:
		b.last = now
		fmt.Fprintln(b.w, text)
	}
}

// drawObjects returns a function that draws the progress of copying.
func drawObjects(progress *replication.Progress) func(b *progressBar, now time.Time) {
	return func(b *progressBar, now time.Time) { b.draw(progress.Amount(now), now) }
}

// end removes the bar.
func (b *progressBar) end() {
	if b.terminal {
		fmt.Fprint(b.w, "\r\x1b[K")
	}
}

func progressText(a replication.Amount) string {
	if a.Objects+a.DoneObjects == 0 {
		return "comparing"
	}
	text := fmt.Sprintf("%2.0f%%  %s of %s objects, %s of %s", 100*a.Share(), words.Thousands(a.DoneObjects), words.Thousands(a.Objects+a.DoneObjects),
		words.Bytes(float64(a.DoneBytes)), words.Bytes(float64(a.Bytes+a.DoneBytes)))
	if a.Rate > 0 {
		text += ", " + words.Bytes(float64(a.Rate)) + "/s"
	}
	return text + leftText(a)
}

// databaseProgress is the progress of a restore: first of the base backup, then of the log.
type databaseProgress struct {
	base, log phase
	copied    atomic.Bool           // the base backup
	shown     sync.Once             // its last state
	damage    atomic.Pointer[error] // of the base backup
}

// phase is a part of a restore. Its size may be unknown.
type phase struct {
	name string
	replication.Progress
}

func newDatabaseProgress(base recovery.Point, at time.Time) *databaseProgress {
	p := &databaseProgress{base: phase{name: "base backup " + base.Time.UTC().Format(time.DateTime)}, log: phase{name: "log"}}
	if !at.IsZero() {
		p.log.name += " to " + at.UTC().Format(time.DateTime)
	}
	p.base.Started = time.Now()
	p.base.Bytes.Store(base.Size)
	return p
}

// count counts the base backup. The restore counts the files of the database in log, so that begins again afterwards.
func (p *databaseProgress) count(bytes int, err error) {
	p.base.DoneBytes.Add(int64(bytes))
	switch {
	case err == io.EOF:
		p.log.DoneBytes.Store(0)
		p.log.Started = time.Now()
		p.copied.Store(true)
	case errors.Is(err, recovery.ErrDamaged):
		p.damage.Store(&err)
	}
}

func (p *databaseProgress) draw(b *progressBar, now time.Time) {
	current := &p.base
	if p.copied.Load() {
		p.shown.Do(func() { b.keep(&p.base, p.log.Started) })
		current = &p.log
	}
	b.drawText(current.Amount(now).Share(), current.text(now), now)
}

// end shows the last state of both phases.
func (p *databaseProgress) end(b *progressBar, now time.Time) {
	if p.copied.Load() {
		p.shown.Do(func() { b.keep(&p.base, p.log.Started) })
		b.keep(&p.log, now)
	}
}

// keep prints the last state of a phase, unless it was short and there is no terminal.
func (b *progressBar) keep(p *phase, now time.Time) {
	b.end()
	if b.terminal || now.Sub(p.Started) >= linesEvery {
		fmt.Fprintln(b.w, p.text(now))
	}
}

func (p *phase) text(now time.Time) string {
	a := p.Amount(now)
	text := p.name + "  " + words.Bytes(float64(a.DoneBytes))
	if a.Bytes > 0 {
		text += " of " + words.Bytes(float64(a.Bytes+a.DoneBytes))
	}
	if a.Rate > 0 {
		text += ", " + words.Bytes(float64(a.Rate)) + "/s"
	}
	return text + ", " + words.Duration(now.Sub(p.Started))
}
