package summary

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Wording is an order in words.
type Wording struct {
	Title   string // of its dialog: "Drain city-a"; "" if the dashboard does not offer the order
	Command string // the command line that gives it; the operator adds the reason
	Done    string // in the past tense, before the author: "site/city-a drained"
}

// wordings has the words for each kind of order. Their commands lack the parts that all kinds share.
var wordings = map[policy.Kind]func(o policy.Order) Wording{
	policy.KindOverride: func(o policy.Order) Wording {
		flag, text := scopeWords(o.Key)
		if o.Clear {
			return Wording{"End the override of " + object(o.Key), "override clear " + flag, "override of " + text + " cleared"}
		}
		v := cmp.Or(o.Override, &policy.Override{})
		return Wording{fmt.Sprintf("Answer %s from %s", object(o.Key), v.Site), "override set " + flag + overrideArgs(*v), "override of " + text + " set"}
	},
	policy.KindDrain: func(o policy.Order) Wording {
		if o.Clear {
			return Wording{"End the drain of " + object(o.Key), "undrain " + o.Key, o.Key + " undrained"}
		}
		return Wording{"Drain " + object(o.Key), "drain " + o.Key, o.Key + " drained"}
	},
	policy.KindReturn: func(o policy.Order) Wording {
		flag, text, to := o.Key, "service "+o.Key, words.Prefix(" to ", string(o.ReturnTo))
		if o.Key == policy.AllServices {
			flag, text = "--all", "all waiting services"
		}
		return Wording{"Return " + object(o.Key) + to, "return " + flag + words.Prefix(" --to ", string(o.ReturnTo)), text + " returned" + to}
	},
	policy.KindGate: func(o policy.Order) Wording {
		if o.GateOpen {
			return Wording{Command: "gate open " + o.Key, Done: "gate " + o.Key + " opened"}
		}
		return Wording{Command: "gate close " + o.Key, Done: "gate " + o.Key + " closed"}
	},
	policy.KindAck: func(o policy.Order) Wording {
		if o.Clear {
			return Wording{Command: "alarm ack " + o.Key + " --clear", Done: "acknowledgement of alarm " + o.Key + " removed"}
		}
		return Wording{"Acknowledge " + o.Key, "alarm ack " + o.Key, "alarm " + o.Key + " acknowledged"}
	},
	policy.KindSiteLost: func(o policy.Order) Wording {
		args, sites := o.Key+words.Join(o.Sites, " "), o.Key+words.Join(o.Sites, ", ") // it has either a key or sites
		if o.Clear {
			return Wording{Command: "site readmit " + args, Done: either(len(o.Sites) > 1, "sites ", "site ") + sites + " readmitted"}
		}
		return Wording{Command: "site lost " + args, Done: sites + " declared lost"}
	},
	policy.KindActiveMetro: func(o policy.Order) Wording {
		flag, text := scopeWords(o.Key)
		metro := string(o.Metro)
		return Wording{"Fail over " + object(o.Key) + " to " + metro, "redirect " + flag + " --to " + metro, text + " failed over to metro " + metro}
	},
	policy.KindRejoin: func(o policy.Order) Wording {
		return Wording{Command: "cluster rejoin --alone", Done: "wait for peers on " + o.Key + " ended"}
	},
	policy.KindBlock: func(o policy.Order) Wording {
		if o.Clear {
			return Wording{Command: "cluster unblock " + o.Key, Done: "site " + o.Key + " unblocked"}
		}
		return Wording{Command: "cluster block " + o.Key, Done: "site " + o.Key + " blocked for " + words.Exact(o.For)}
	},
}

// Describe returns an order in words. They are all "" for an unknown kind, which Order.Terms rejects.
// This is the only place that turns orders into commands: a decision returns the order that helps.
func Describe(o policy.Order) Wording {
	terms, err := o.Terms()
	if err != nil {
		return Wording{}
	}
	w := wordings[o.Kind](o)
	w.Command = "pharos " + w.Command
	if o.For > 0 {
		w.Command += fmt.Sprintf(" --for %gh", o.For.Hours())
	}
	if terms.NeedsReason {
		w.Command += ` --reason "…"`
	}
	return w
}

// object returns the object of an order's key: "city-a" for "site/city-a".
func object(key string) string { return policy.ParseScope(key).Object() }

// scopeWords returns a name, a service or all services as the argument of a command, and for a sentence.
func scopeWords(key string) (flag, text string) {
	switch scope := policy.ParseScope(key); scope.Type {
	case policy.ScopeAll:
		return "--all", scope.Object()
	case policy.ScopeService:
		return "--service " + scope.Object(), "service " + scope.Object()
	default:
		return scope.Object(), scope.Name
	}
}

// overrideArgs returns the answer of an override as arguments, each with a space before it.
func overrideArgs(v policy.Override) string {
	var b strings.Builder
	for _, a := range v.Addresses {
		fmt.Fprintf(&b, " %s", a)
	}
	b.WriteString(words.Prefix(" --site ", string(v.Site)))
	if v.TTL > 0 {
		fmt.Fprintf(&b, " --ttl %s", v.TTL)
	}
	return b.String() + either(v.KeepOther, " --keep-other", "") + either(v.Unlisted, " --unlisted", "")
}

func either(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}
