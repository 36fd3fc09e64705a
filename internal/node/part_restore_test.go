package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func TestRestoreTasks(t *testing.T) {
	t.Parallel()
	promoting := func(id string, owner policy.NodeID, installed bool, replaces ...string) plan.Run {
		return plan.Run{
			ID: id, Owner: owner, State: plan.Running, Promoting: time.Now(), Replaces: replaces,
			Steps:    []plan.StepRecord{{Step: plan.StepCheck, Result: "ok"}, {Step: plan.StepPromote, Changed: true}},
			Restores: []plan.Restore{{Dataset: "files", Point: time.Now(), Installed: installed}},
		}
	}
	runs := []plan.Run{
		promoting("replaced", "near", false), promoting("installed", "near", true),
		promoting("outdated", "away", false), promoting("current", "near", false, "replaced"),
	}
	got := ""
	for _, task := range restoreTasks(runs, func(owner policy.NodeID) bool { return owner == "near" }) {
		got += fmt.Sprintf("%s:%t ", task.Run, task.Install)
	}
	if want := "outdated:false current:true "; got != want {
		t.Errorf("found %q, expected %q", got, want)
	}
}
