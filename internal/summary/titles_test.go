package summary

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/scloudstack/pharos/policy"
)

func problemOf(t *testing.T, a policy.AlarmStatus) Problem {
	t.Helper()
	a.Cause, a.Shared = "x", true
	list := New(policy.Status{}, []NodeReport{{Node: "edge-a", Faults: []policy.AlarmStatus{a}}}).Problems
	if len(list) != 1 {
		t.Fatalf("found %d problems for %s, expected 1", len(list), a.Code)
	}
	return list[0]
}

func TestTitlesOfAllCodesFitALine(t *testing.T) {
	source, err := os.ReadFile("../../policy/alarm.go")
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("Ü", 90)
	for _, code := range regexp.MustCompile(`AlarmCode = "(.+?)"`).FindAllStringSubmatch(string(source), -1) {
		for _, title := range []string{long, "Dataset " + long + " fails", strings.Repeat("Many words ", 20), strings.Repeat("One clause, and ", 20)} {
			p := problemOf(t, policy.AlarmStatus{Code: policy.AlarmCode(code[1]), Peer: policy.NodeID(long), Title: title, Detail: "why"})
			if n := utf8.RuneCountInString(p.Title); n > policy.MaxTitle || !utf8.ValidString(p.Title) {
				t.Errorf("%s: the title has %d characters: %s", p.Code, n, p.Title)
			}
			if bare := strings.NewReplacer("…", "", " ", "").Replace; !strings.Contains(bare(p.Headline()+p.Advice), bare(title+": why")) {
				t.Errorf("%s: %q has lost a part of %q", p.Code, p.Headline(), title)
			}
		}
	}
}

func TestProblemsHaveRawErrorsApart(t *testing.T) {
	const pgx = "failed to connect to `user=pharos database=shopdb`: 10.1.0.5:5432 (10.1.0.5): dial error: dial tcp 10.1.0.5:5432: connect: connection refused"
	for _, tc := range []struct {
		alarm                   policy.AlarmStatus
		title, explanation, raw string
	}{
		{
			policy.AlarmStatus{
				Title:  "Database shopdb: the primary at city-a is down, and no member can be promoted automatically",
				Detail: "the replica at city-b does not answer: " + pgx + "; the voters have no majority. Possible loss at city-b: unknown",
			},
			"Database shopdb: the primary at city-a is down",
			"and no member can be promoted automatically: the replica at city-b does not answer; the voters have no majority. Possible loss at city-b: unknown", pgx,
		},
		{
			policy.AlarmStatus{Title: "A switchover would fail", Detail: "shopdb at remote: " + pgx + ": repair that, then run pharos switchover shop --dry-run"},
			"A switchover would fail", "shopdb at remote: repair that, then run pharos switchover shop --dry-run", pgx,
		},
		{
			policy.AlarmStatus{Title: "Run 1 is paused", Detail: "/bin/start: exit status 1: No such unit. To continue: pharos plan resume 1"},
			"Run 1 is paused", "/bin/start. To continue: pharos plan resume 1", "exit status 1: No such unit",
		},
		{
			policy.AlarmStatus{Title: "A failover would fail", Detail: `hook can't be run (exec: "x": not found): install x`},
			"A failover would fail", "hook can't be run: install x", `exec: "x": not found`,
		},
		{
			policy.AlarmStatus{Title: "Replication fails", Detail: "Access Denied. (changes of 5m would be lost)", Error: "Access Denied."},
			"Replication fails", "(changes of 5m would be lost)", "Access Denied.",
		},
		{policy.AlarmStatus{Title: "The state file can't be read: open /x: permission denied"}, "The state file can't be read", "", "open /x: permission denied"},
		{policy.AlarmStatus{Title: "Link dwdm is degraded", Detail: "loss 1 %"}, "Link dwdm is degraded", "loss 1 %", ""},
	} {
		p := problemOf(t, tc.alarm)
		if p.Title != tc.title || p.Explanation != tc.explanation || p.Error != tc.raw || p.Headline() != tc.alarm.Headline() {
			t.Errorf("%s:\nfound    %q, %q, %q\nexpected %q, %q, %q", p.Headline(), p.Title, p.Explanation, p.Error, tc.title, tc.explanation, tc.raw)
		}
	}
}
