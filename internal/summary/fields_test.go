package summary

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

// The texts of a fault reach the screens as they are, whatever words or punctuation they have.
func TestCardsChooseAmongTheFields(t *testing.T) {
	fault := policy.Fault{
		Title:  "replication of a. b; c to vault fails",
		Reason: "the file open /x: 1 is locked; a second one too, and that is all of the reason",
		Error:  "Access Denied.", Effect: "new changes have no copy", Detail: "it was tried twice",
	}
	alarm := policy.AlarmStatus{Cause: "x", Shared: true, Fault: fault, Remedy: "unlock it. Then wait", Command: "pharos doctor"}
	s := New(policy.Status{}, []NodeReport{{Node: "edge-a", Faults: []policy.AlarmStatus{alarm}}})
	want := Card{
		Cause: "x", Level: policy.Warning, Title: "Replication of a. b; c to vault fails", Command: "pharos doctor",
		Lines: []string{"Reason: " + fault.Reason + ".", "New changes have no copy.", "Unlock it. Then wait."},
	}
	if diff := cmp.Diff(want, s.Cards[len(s.Cards)-1]); diff != "" {
		t.Errorf("the card (-want +found):\n%s", diff)
	}
	if p := s.Problems[0]; p.Error != fault.Error || p.Detail != fault.Detail {
		t.Errorf("found %+v, expected the error and the detail of %+v", p.Fault, fault)
	}
}
