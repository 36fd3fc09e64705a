package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// A node that reaches all sites reports that two others do not reach each other: its own loss would
// end the quorum.
func TestCutBetweenOtherSites(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	if _, err := c["b1"].order(policy.Order{Kind: policy.KindBlock, Key: "remote", For: time.Hour}); err != nil {
		t.Fatal(err)
	}
	reported := func() bool {
		return slices.ContainsFunc(c["a1"].status().Summary.Problems, func(p summary.Problem) bool { return p.Cause == "gossip/city-b/remote" })
	}
	testkit.Until(t, "a1 reports the cut", reported)
	if text := c["a1"].status().Summary.Verdict.Text; !strings.Contains(text, "3 of 3 sites; 0 more can fail") {
		t.Errorf("found the verdict %q, expected that no site can fail", text)
	}
	if !strings.Contains(c["a1"].metrics(), "pharos_quorum_margin 0") {
		t.Error("expected the margin 0 among the metrics")
	}
	if status, err := c["a1"].node.ClusterStatus(t.Context()); err != nil || status.Quorum.Margin != 0 {
		t.Errorf("found %+v, %v, expected the margin 0", status.Quorum, err)
	}

	if _, err := c["b1"].order(policy.Order{Kind: policy.KindBlock, Key: "remote", Clear: true}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "a1 no longer reports the cut", func() bool { return !reported() })
}
