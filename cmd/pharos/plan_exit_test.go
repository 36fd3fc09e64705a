package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
)

func TestRunThatRestoredTheServiceSucceeds(t *testing.T) {
	moved := time.Now()
	step := func(s plan.Step, result string) []plan.StepRecord {
		return []plan.StepRecord{{Step: s, Result: result}}
	}
	for name, tc := range map[string]struct {
		plan.Run
		partial bool
	}{
		"nodes are unreachable": {plan.Run{State: plan.Partial, Moved: moved, Steps: step(plan.StepRedirect, "partial")}, false},
		"copies are missing":    {plan.Run{State: plan.Running, Moved: moved, Problem: "city-a is unreachable"}, false},
		"one balancer works":    {plan.Run{State: plan.Partial, Moved: moved, Steps: step(plan.StepVerify, "partial")}, false},
		"verify was skipped":    {plan.Run{State: plan.Partial, Moved: moved, Steps: step(plan.StepVerify, "skipped")}, true},
		"answers differ":        {plan.Run{State: plan.Running, Moved: moved, Diverted: true}, true},
		"applications may run":  {plan.Run{State: plan.Running, Moved: moved, Steps: step(plan.StepFence, "partial")}, true},
		"copies may overwrite":  {plan.Run{State: plan.Partial, Moved: moved, Steps: step(plan.StepPromote, "partial")}, true},
		"the loss is unknown":   {plan.Run{State: plan.Partial, Moved: moved, Databases: []string{"shopdb"}}, true},
		"data was lost":         {plan.Run{State: plan.Partial, Moved: moved, Errant: []plan.Errant{{}}}, true},
	} {
		var out bytes.Buffer
		err := (&app{out: &out, getenv: func(string) string { return "" }}).endRun(tc.Run)
		if isPartial(err) != tc.partial || (err == nil) == tc.partial || strings.Contains(out.String(), "Done.") == tc.partial || !strings.Contains(out.String(), tc.Problem) {
			t.Errorf("%s: found %v and %q", name, err, &out)
		}
	}
}

func TestPausedRunNamesItsCause(t *testing.T) {
	run := plan.Run{State: plan.Paused, Step: plan.StepStart, Problem: "run p-7f3a moves the same services"}
	var out bytes.Buffer
	err := (&app{out: &out, getenv: func(string) string { return "" }}).endRun(run)
	if err == nil || !strings.Contains(out.String(), "p-7f3a moves the same services") {
		t.Errorf("found %v and %q, expected an error and the cause", err, &out)
	}
}
