package main

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// TestPeersCannotForgeLines checks that text from a hostile peer can neither add lines nor control the
// terminal.
func TestPeersCannotForgeLines(t *testing.T) {
	const forged = "x\n2026-11-26 15:00:00  c1/99  root  order \x1b[2J\u202e"
	const want = `x; 2026-11-26 15:00:00  c1/99  root  order \u001b[2J\u202e`
	now := noon
	for name, show := range map[string]func(p *page){
		"audit": func(p *page) {
			p.audit(api.AuditPage{Records: []api.AuditRecord{{Node: "c1", Kind: "order", At: now, Why: forged}}})
		},
		"overrides": func(p *page) {
			p.overrides([]policy.OverrideStatus{{Key: "all", Author: "root", Reason: forged, Given: now}}, now)
		},
		"alarms": func(p *page) {
			p.problem(summary.Problem{Ack: &summary.Ack{Reason: forged}, Title: "t", Advice: forged}, now)
		},
		"status": func(p *page) {
			p.status(api.Status{Decision: policy.Status{Now: now, Drains: []policy.DrainStatus{{Key: "site/city-a", Reason: forged}}}}, true)
		},
		"cards": func(p *page) {
			p.cards(summary.Summary{Cards: []summary.Card{{Title: forged, Lines: []string{forged}, Ack: &summary.Ack{Author: forged}}}}, now)
		},
		"explain": func(p *page) {
			p.explanation(policy.Explanation{Now: now, Steps: []string{forged}, Move: &policy.Move{Cause: forged, Start: now}})
		},
		"a painted word": func(p *page) { p.linef("%s", p.paint(red, forged)) },
		"an error":       func(p *page) { p.linef("%v and %d", errors.New(forged), 1) },
	} {
		for _, p := range []page{{}, {color: true, width: 120}} {
			var b strings.Builder
			p.w = &b
			show(&p)
			if text := b.String(); !strings.Contains(strings.ReplaceAll(text, "\n      ", " "), want) && !p.color || strings.Contains(text, "\x1b[2J") ||
				strings.Contains(text, "\u202e") || strings.Contains(text, "\n2026-11-26") {
				t.Errorf("%s: got\n%q", name, text)
			}
		}
	}
}

// TestErrorsCannotForgeLines checks the same for errors, which can contain text from a peer.
func TestErrorsCannotForgeLines(t *testing.T) {
	sent := &api.Error{Problems: policy.Problems{{File: "f", Text: "p\nq"}}}
	sent.Detail = "site b is declared lost already, by root (x\npharos: done\x1b[2J)"
	for name, tt := range map[string]struct {
		err  error
		want string
	}{
		"of the node":     {sent, "pharos: site b is declared lost already, by root (x; pharos: done\\u001b[2J)\n  f: p; q\n"},
		"partly applied":  {&partialError{"x\ny"}, "pharos: partially applied: x; y\n"},
		"of this program": {errors.New("x\x1b[2J\nhint"), "pharos: x\\u001b[2J\nhint\n"},
	} {
		var b strings.Builder
		a := &app{err: &b, getenv: wide}
		a.reportError(&cobra.Command{}, &commandError{tt.err})
		if b.String() != tt.want {
			t.Errorf("%s: got %q, want %q", name, b.String(), tt.want)
		}
	}
}

// TestTimesAhead checks times from a node whose clock is ahead of this one.
func TestTimesAhead(t *testing.T) {
	now := time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		at         time.Time
		ago, since string
	}{
		{now.Add(-75 * time.Second), "1m15s ago", "1m15s"},
		{now, "0ms ago", "0ms"},
		{now.Add(300 * time.Millisecond), "0ms ago", "0ms"},
		{now.Add(59*time.Minute + 59*time.Second), "59m59s ahead of this clock", "0s, from a clock that is 59m59s ahead"},
		{time.Date(9000, 1, 1, 0, 0, 0, 0, time.UTC), "106751d23h ahead of this clock", "0s, from a clock that is 106751d23h ahead"},
	} {
		if a, s := ago(now, tt.at), since(now, tt.at); a != tt.ago || s != tt.since {
			t.Errorf("%v: %q, %q, want %q, %q", tt.at.Sub(now), a, s, tt.ago, tt.since)
		}
	}
	if s := since(now, time.Time{}); s != "" {
		t.Errorf("never: %q", s)
	}
	if s := orderOrigin("root", "test", now.Add(time.Hour), now.Add(2*time.Hour), now, false, false).text; s != "by root 1h ahead of this clock, ends in 2h: test" {
		t.Errorf("%q", s)
	}
}

var noon = time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)

// printed returns the text that show prints.
func printed(show func(p *page)) string {
	var b bytes.Buffer
	show(&page{w: &b})
	return b.String()
}

func wantPage(t *testing.T, want string, show func(p *page)) {
	t.Helper()
	if diff := cmp.Diff(strings.TrimPrefix(want, "\n"), printed(show)); diff != "" {
		t.Error(diff)
	}
}

// wide is the environment of an app that breaks no lines.
func wide(name string) string { return map[string]string{"COLUMNS": testkit.Columns}[name] }
