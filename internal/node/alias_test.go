package node

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// TestAliasOfASteeredName explains and overrides a name whose CNAME records lead to a steered name.
func TestAliasOfASteeredName(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.writeZone(1, "alias IN CNAME other\nother IN CNAME www\nloop IN CNAME loop2\nloop2 IN CNAME loop\n")
	r.start()
	e, err := r.node.Explain(t.Context(), policy.Query{Name: "Alias.shop.example"})
	if err != nil || e.Name != "www.shop.example." || e.Alias != "Alias.shop.example" {
		t.Errorf("%+v, %v", e, err)
	}
	if _, err := r.node.Explain(t.Context(), policy.Query{Name: "loop.shop.example"}); err == nil {
		t.Error("a loop leads to a steered name")
	}
	res, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "name/alias.shop.example", Override: &policy.Override{Site: "city-b"}})
	if err != nil || len(res.Preview.Warnings) == 0 || !strings.Contains(res.Preview.Warnings[0], "is a CNAME of www.shop.example.") {
		t.Errorf("%+v, %v", res, err)
	}
	r.wantAnswer(addrB)
}
