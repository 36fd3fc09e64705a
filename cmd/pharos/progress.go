package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/meter"
)

// progressBar shows the progress of copying on the error output: a bar on a terminal, else a line every 10 seconds.
type progressBar struct {
	w        io.Writer
	terminal bool
	width    int       // of the terminal
	last     time.Time // of the last line
}

const linesEvery = 10 * time.Second

func (a *app) progressBar() *progressBar {
	return &progressBar{w: a.err, terminal: a.isTerminal(a.err), width: a.errPage().width, last: time.Now()}
}

func (b *progressBar) draw(a meter.Amount, now time.Time) {
	b.drawText(a.Share(), progressText(a), now)
}

func (b *progressBar) drawText(share float64, text string, now time.Time) {
	const width = 24
	switch {
	case b.terminal:
		done := int(share * width)
		line := fmt.Sprintf("[%s%s] %s", strings.Repeat("#", done), strings.Repeat(".", width-done), text)
		if b.width > 0 && columns(line) >= b.width { // the next call could not erase a second line
			line = fmt.Sprintf("%.*s", b.width-1, text)
		}
		fmt.Fprint(b.w, "\r\x1b[K"+line)
	case now.Sub(b.last) >= linesEvery:
		b.last = now
		fmt.Fprintln(b.w, text)
	}
}

// end removes the bar.
func (b *progressBar) end() {
	if b.terminal {
		fmt.Fprint(b.w, "\r\x1b[K")
	}
}

func progressText(a meter.Amount) string {
	if a.Objects+a.DoneObjects == 0 {
		return "comparing"
	} else if a.Objects > 0 && a.Unbounded() {
		return a.Text("read")
	}
	text := fmt.Sprintf("%2.0f%%  %s of %s %s, %s of %s", 100*a.Share(), words.Thousands(a.DoneObjects), words.Thousands(a.Objects+a.DoneObjects),
		words.Plural(int(a.Objects+a.DoneObjects), "object", "objects"), words.Bytes(float64(a.DoneBytes)), words.Bytes(float64(a.Bytes+a.DoneBytes)))
	return text + a.Pace()
}

// restoreBar shows the progress of a restore.
type restoreBar struct {
	*progressBar
	progress *meter.Progress // of the current phase, if there is a phase
	phase    *meter.Phase    // nil unless a database is restored
}

func (b *restoreBar) draw(now time.Time) {
	b.advance()
	switch a := b.progress.Amount(now); {
	case b.phase != nil:
		b.drawText(a.Share(), phaseText(b.phase, now), now)
	case a.Objects+a.DoneObjects > 0: // before, it opens the copy
		b.progressBar.draw(a, now)
	}
}

// advance continues with the latest phase.
func (b *restoreBar) advance() {
	for next := b.progress.Next.Load(); next != nil; next = next.Next.Load() {
		b.keep(next.Started)
		b.phase, b.progress = next, &next.Progress
	}
}

// finish shows the last state of the remaining phases.
func (b *restoreBar) finish(now time.Time) {
	b.advance()
	b.keep(now)
}

// keep prints the last state of the current phase, unless it was short and there is no terminal.
func (b *restoreBar) keep(now time.Time) {
	if b.phase != nil && (b.terminal || now.Sub(b.phase.Started) >= linesEvery) {
		b.end()
		fmt.Fprintln(b.w, phaseText(b.phase, now))
	}
}

func phaseText(p *meter.Phase, now time.Time) string {
	text := "base backup " + backup.FormatTime(p.Time)
	if p.Log && p.Time.IsZero() {
		text = "log"
	} else if p.Log {
		text = "log to " + backup.FormatTime(p.Time)
	}
	a := p.Amount(now)
	text += "  " + words.Bytes(float64(a.DoneBytes))
	if a.Bytes > 0 {
		text += " of " + words.Bytes(float64(a.Bytes+a.DoneBytes))
	}
	if text += a.Pace(); a.Left > 0 {
		return text
	}
	return text + ", " + words.Duration(now.Sub(p.Started))
}
