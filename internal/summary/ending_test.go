package summary

import (
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func TestProblemEndsOnAllNodes(t *testing.T) {
	report := func(node policy.NodeID, ending bool) NodeReport {
		return NodeReport{Node: node, Faults: []policy.AlarmStatus{{Code: policy.AlarmRPOMissed, Cause: "database/orders/b", Shared: true, Ending: ending}}}
	}
	for _, ending := range [][2]bool{{true, true}, {true, false}, {false, true}} {
		s := New(threeSites(1), []NodeReport{report("edge-b", ending[0]), report("edge-r", ending[1])})
		if want := ending[0] && ending[1]; len(s.Problems) != 1 || s.Problems[0].Ending != want {
			t.Errorf("%v: found %+v, expected one problem with Ending %t", ending, s.Problems, want)
		}
	}
}
