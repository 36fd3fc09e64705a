package decide

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

func TestVoteOfReleases(t *testing.T) {
	at := time.UnixMilli(1930000000123).UTC()
	vote := Vote{
		Isolated: true, MakesMoves: true, Stopping: true, TargetList: TargetListDigest([]policy.TargetID{"a", "b"}), WaitEnded: at,
		Revision: 7, Digest: [8]byte{1}, Config: [8]byte{2}, Zones: [8]byte{3}, States: newStates(2),
	}
	vote.States.set(0, policy.Up)
	vote.States.set(1, policy.Down)
	got, err := DecodeVote(testkit.Frozen(t, "vote-1.bin", func() []byte { return EncodeVote(vote) }))
	if diff := cmp.Diff(vote, got); err != nil || diff != "" {
		t.Error(err, diff)
	}

	reasons := []Reason{{Target: "b", State: policy.Down, Text: "503", Since: at}}
	list, err := DecodeReasons(testkit.Frozen(t, "reasons-1.bin", func() []byte { return EncodeReasons(reasons) }))
	if diff := cmp.Diff(reasons, list); err != nil || diff != "" {
		t.Error(err, diff)
	}
}
