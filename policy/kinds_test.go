package policy

import (
	"os"
	"regexp"
	"testing"
)

func TestTerms(t *testing.T) {
	for _, tt := range []struct {
		order Order
		want  Terms
	}{
		{Order{Kind: KindDrain}, Terms{Role: Operate, NeedsReason: true, CanExpire: true}},
		{Order{Kind: KindDrain, Clear: true}, Terms{Role: Operate}},
		{Order{Kind: KindReturn, BreakGlass: []string{"freeze"}}, Terms{Role: Approve, NeedsReason: true}},
		{Order{Kind: KindAck}, Terms{Role: Operate}},
		{Order{Kind: KindSiteLost, Clear: true}, Terms{Role: Approve, NeedsReason: true}},
	} {
		if got, err := tt.order.Terms(); err != nil || got != tt.want {
			t.Errorf("%+v: found %+v, %v, expected %+v", tt.order, got, err, tt.want)
		}
	}
	for _, kind := range []Kind{"", KindMove, "of-tomorrow"} {
		if got, err := (Order{Kind: kind}).Terms(); err == nil {
			t.Errorf("%q: found %+v, expected an error", kind, got)
		}
	}
	if wrong := Kinds(func(k KindInfo) bool { return k.Order && (k.Role < Operate || !k.Decides) }); len(wrong) > 0 {
		t.Errorf("orders without a role, or that the decision ignores: %v", wrong)
	}
}

// A kind that is missing in the table would be treated like a kind of a later release.
func TestEachKindIsInTheTable(t *testing.T) {
	source, err := os.ReadFile("kinds.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := regexp.MustCompile(`Kind = "(.*?)"`).FindAllSubmatch(source, -1)
	for _, m := range declared {
		if kind := Kind(m[1]); kind.Info().Kind != kind {
			t.Errorf("%s is not in the table", kind)
		}
	}
	if len(declared) != len(kinds) {
		t.Errorf("found %d constants and %d lines in the table", len(declared), len(kinds))
	}
}

func TestMayWrite(t *testing.T) {
	for _, tt := range []struct {
		roles  NodeRoles
		key    string
		denied func(Kind) bool
	}{
		{NodeRoles{Plan: true, Replicate: true}, "a", func(Kind) bool { return false }},
		{NodeRoles{Plan: true, Replicate: true}, "b", func(k Kind) bool { return k == KindRejoin || k == KindAudit }},
		{NodeRoles{}, "a", func(k Kind) bool {
			return k == KindRun || k == KindApproval || k == KindPrimary || k == KindRoles || k == KindPromotion || k == KindDirection || k == KindCopy || k == KindDrill
		}},
		{NodeRoles{Exposed: true}, "a", func(k Kind) bool { return k != KindRejoin && k != KindAudit }},
		{NodeRoles{Exposed: true}, "a/7c1f/1", func(k Kind) bool { return k != KindAudit }},
		{NodeRoles{Exposed: true}, "ab/7c1f/1", func(Kind) bool { return true }},
	} {
		for _, kind := range append(Kinds(func(KindInfo) bool { return true }), "of-tomorrow") {
			if err := tt.roles.MayWrite(Entry{Kind: kind, Key: tt.key, Stamp: Stamp{Node: "a"}}); (err != nil) != tt.denied(kind) {
				t.Errorf("%s %s by node a with %+v: found the error %v, expected an error: %t", kind, tt.key, tt.roles, err, tt.denied(kind))
			}
		}
	}
}
