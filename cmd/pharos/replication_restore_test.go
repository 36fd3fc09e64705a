package main

import (
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/replication"
)

func TestListNamesTheTimeOfALateCopy(t *testing.T) {
	var out strings.Builder
	points := []backup.Point{{Time: noon}, {Time: noon.Add(-2 * time.Hour)}}
	points[0].CopiedTo, points[1].CopiedTo = noon.Add(-time.Hour), points[1].Time.Add(-time.Second)
	(&app{err: &out, getenv: wide}).errPage().points(replication.Restorable{Points: points}, noon)
	if text := out.String(); !strings.Contains(text, "files as of 2026-11-23 11:00:00") || strings.Count(text, "as of") != 1 {
		t.Errorf("found %s", text)
	}
}

func TestWarningOfInconsistentPoint(t *testing.T) {
	point := func(hoursAgo time.Duration, changed ...string) backup.Point {
		p := backup.Point{
			Time:    noon.Add(-hoursAgo*time.Hour + time.Millisecond),
			Changed: changed,
		}
		return p
	}
	const warning = "Warning: recovery point 2026-11-23 12:00:00 is inconsistent: a.raw, b\\u000a changed during the backup.\n"
	for want, points := range map[string][]backup.Point{
		"": {point(0), point(1, "a.raw")},
		warning + "For the last consistent one before it, use --at \"2026-11-23 10:00:00\"\n": {point(0, "a.raw", "b\n"), point(1, "a.raw"), point(2)},
		warning + "There is no consistent recovery point before it.\n":                        {point(0, "a.raw", "b\n")},
	} {
		var out strings.Builder
		(&app{err: &out, getenv: wide}).warnOfPoint(points[0], points[1:])
		if out.String() != want {
			t.Errorf("found %q, want %q", out.String(), want)
		}
	}
}

func TestEntriesOfAnIncompleteRestoreHaveTheirOwnLines(t *testing.T) {
	var out, errs strings.Builder
	a := &app{out: &out, err: &errs, getenv: func(string) string { return "" }}
	result := &replication.RestoredFiles{Failed: []backup.Failure{{Path: "a\n", Error: "x"}, {Path: "b", Error: "y"}}}
	code := a.reportError(nil, &commandError{a.restoredFiles(result, "to")})
	const want = "Not restored (2).\n  a\\u000a: x\n  b: y\npharos: partially applied: the restore is not complete\n"
	if code != exitPartial || errs.String() != want {
		t.Errorf("found %d and %q, want %q", code, errs.String(), want)
	}
}

func TestModeText(t *testing.T) {
	for want, mode := range map[string]fs.FileMode{
		"-rwsr-Sr--": fs.ModeSetuid | fs.ModeSetgid | 0o744,
		"drwxrwxrwt": fs.ModeDir | fs.ModeSticky | 0o777,
		"crw-rw----": fs.ModeDevice | fs.ModeCharDevice | 0o660,
	} {
		if got := modeText(mode); got != want {
			t.Errorf("found %s, want %s", got, want)
		}
	}
}
