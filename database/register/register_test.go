package register

import (
	"errors"
	"testing"
)

func TestRulesOfTheRegister(t *testing.T) {
	old, now, next := Token{Index: 1}, Token{Index: 2}, Token{Index: 3}
	free := Register{State: Free, Site: "a", Token: now, Started: "b1"}
	claimed := Register{State: Claimed, Site: "b", Token: now, Started: "b1"}
	pending := Register{State: Claimed, Site: "b", Token: now, Pending: true}
	for name, c := range map[string]struct {
		before Register
		change Change
		want   *Register // nil if it is refused
	}{
		"the primary":                     {free, Change{Kind: Claim, Site: "a"}, &Register{State: Claimed, Site: "a", Token: next, Started: "b1"}},
		"the replica":                     {free, Change{Kind: Claim, Site: "b", Started: "b1"}, &Register{State: Claimed, Site: "b", Token: next, Started: "b1"}},
		"a restarted replica":             {free, Change{Kind: Claim, Site: "b", Started: "b2"}, nil},
		"a replica without a start":       {free, Change{Kind: Claim, Site: "b"}, nil},
		"a restart before the promotion":  {claimed, Change{Kind: Claim, Site: "b", Started: "b2"}, nil},
		"a restart after the promotion":   {claimed, Change{Kind: Claim, Site: "b"}, &Register{State: Claimed, Site: "b", Token: next, Started: "b1"}},
		"the other member":                {claimed, Change{Kind: Claim, Site: "a"}, nil},
		"a new group":                     {Register{}, Change{Kind: Claim, Site: "a"}, nil},
		"a release":                       {claimed, Change{Kind: Release, Site: "b", Token: now, Started: "a1"}, &Register{State: Free, Site: "b", Token: next, Started: "a1"}},
		"a release with an earlier token": {claimed, Change{Kind: Release, Site: "b", Token: old}, nil},
		"a repeated pending claim":        {pending, Change{Kind: Claim, Site: "b"}, &Register{State: Claimed, Site: "b", Token: next, Pending: true}},
		"a release after a pending claim": {pending, Change{Kind: Release, Site: "b", Token: now}, &Register{State: Free, Site: "b", Token: next}},
		"a release that abandons it":      {pending, Change{Kind: Release, Site: "a", Token: now}, nil},
		"a hold":                          {Register{Token: now}, Change{Kind: CompareAndSet, Holder: "p-7f3a", Token: now}, &Register{State: Claimed, Token: next, Holder: "p-7f3a"}},
		"a lease":                         {claimed, Change{Kind: CompareAndSet, Site: "a", Token: now}, &Register{State: Claimed, Site: "a", Token: next}},
		"a lease with an earlier token":   {claimed, Change{Kind: CompareAndSet, Site: "a", Token: old}, nil},
	} {
		got, err := c.before.Apply(c.change, next)
		if c.want == nil && (!errors.Is(err, ErrRefused) || got != c.before) || c.want != nil && (err != nil || got != *c.want) {
			t.Errorf("%s: got %v and %v, expected %v", name, got, err, c.want)
		}
	}
}
