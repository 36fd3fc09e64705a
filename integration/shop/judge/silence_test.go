package judge

import (
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// No stall of the machine excuses lost data.
func TestLossHasNoDelay(t *testing.T) {
	for _, v := range nightWithFailover(policy.Loss{Object: "shopdb", Known: true}).Violations() {
		if v.Delay != (Delay{}) {
			t.Errorf("%s: found the delay %+v, expected none", v, v.Delay)
		}
	}
}
