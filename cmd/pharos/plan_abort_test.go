package main

import (
	"bufio"
	"bytes"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/plan"
)

func TestAbortAsksBeforeItGivesUpCopies(t *testing.T) {
	for _, tc := range []struct {
		step         plan.Step
		answer       string
		asks, aborts bool
	}{
		{plan.StepSync, "", false, true},
		{plan.StepProtect, "", true, false},
		{plan.StepProtect, "no\n", true, false},
		{plan.StepProtect, "yes\n", true, true},
	} {
		var out bytes.Buffer
		a := &app{err: &out, getenv: func(string) string { return "" }}
		run := plan.Run{ID: "p-1", State: plan.Running, Step: tc.step, To: "remote"}
		err := a.confirmAbort(t.Context(), run, bufio.NewReader(strings.NewReader(tc.answer)))
		if (err == nil) != tc.aborts || strings.Contains(out.String(), "without the missing copies") != tc.asks {
			t.Errorf("step %s, answer %q: found %v and %q", tc.step, tc.answer, err, &out)
		}
	}
}
