package register

import (
	"errors"
	"testing"
)

func TestRulesOfTheRegister(t *testing.T) {
	old, now, next := Token{Index: 1}, Token{Index: 2}, Token{Index: 3}
	free := Register{State: Free, Site: "a", Token: now, Started: "b1"}
	claimed := Register{State: Claimed, Site: "b", Token: now, Started: "b1"}
	for name, c := range map[string]struct {
		before Register
		change Change
		want   *Register // nil if it is refused
	}{
		"the primary":                     {free, Change{Kind: Claim, Site: "a"}, &Register{Claimed, "a", next, "b1"}},
		"the replica":                     {free, Change{Kind: Claim, Site: "b", Started: "b1"}, &Register{Claimed, "b", next, "b1"}},
		"a restarted replica":             {free, Change{Kind: Claim, Site: "b", Started: "b2"}, nil},
		"a replica without a start":       {free, Change{Kind: Claim, Site: "b"}, nil},
		"a restart before the promotion":  {claimed, Change{Kind: Claim, Site: "b", Started: "b2"}, nil},
		"a restart after the promotion":   {claimed, Change{Kind: Claim, Site: "b"}, &Register{Claimed, "b", next, "b1"}},
		"the other member":                {claimed, Change{Kind: Claim, Site: "a"}, nil},
		"a new group":                     {Register{}, Change{Kind: Claim, Site: "a"}, nil},
		"a release":                       {claimed, Change{Kind: Release, Site: "b", Token: now, Started: "a1"}, &Register{Free, "b", next, "a1"}},
		"a release with an earlier token": {claimed, Change{Kind: Release, Site: "b", Token: old}, nil},
		"a lease":                         {claimed, Change{Kind: CompareAndSet, Site: "a", Token: now}, &Register{Claimed, "a", next, ""}},
		"a lease with an earlier token":   {claimed, Change{Kind: CompareAndSet, Site: "a", Token: old}, nil},
	} {
		got, err := c.before.Apply(c.change, next)
		if c.want == nil && (!errors.Is(err, ErrRefused) || got != c.before) || c.want != nil && (err != nil || got != *c.want) {
			t.Errorf("%s: got %v and %v, expected %v", name, got, err, c.want)
		}
	}
}
