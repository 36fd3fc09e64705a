package decide

import (
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// orderKinds has the behavior of each kind of order. policy.KindInfo has its other properties.
var orderKinds = map[policy.Kind]orderKind{
	policy.KindOverride:    overrideKind{},
	policy.KindDrain:       drainKind{},
	policy.KindReturn:      returnKind{},
	policy.KindGate:        gateKind{},
	policy.KindAck:         ackKind{},
	policy.KindSiteLost:    siteLostKind{},
	policy.KindActiveMetro: failoverKind{},
	policy.KindRejoin:      rejoinKind{},
	policy.KindBlock:       blockKind{},
}

// orderKind is the behavior of a kind of order, in the file order_KIND.go. Rules between two kinds
// are in suspend.go.
type orderKind interface {
	// split returns a key for each entry of an order, and notes about the objects that it omits.
	split(s *State, o policy.Order) (keys, notes []string, err error)
	// entry validates an order for a key, and sets the key and the value of its entry. It may set
	// Stamp.Wall to the earliest time that the entry may have.
	entry(s *State, o policy.Order, e *policy.Entry) error
	// read adds an entry to the orders in force. An entry of a peer can have any key and value.
	read(s *State, o *orders, e policy.Entry)
	// scope returns the object of an entry; zero if it concerns no service. Its services are
	// evaluated when the entry arrives, and the dry run lists their names.
	scope(e policy.Entry) policy.Scope
	// merged does the remaining work for a new entry. given is set for orders of this node.
	merged(st *step, e policy.Entry, given bool)
	// rules returns the built-in safety rules that an entry breaks.
	rules(before, after *State, e policy.Entry) []*policy.Refusal
	// describe adds the warnings and side effects of an entry to the result of the dry run.
	describe(before, after *State, e policy.Entry, p *policy.Preview)
	// text returns the order for audit records, without its duration. keys are those of all its entries.
	text(e policy.Entry, keys string) string
	// choice returns the value of an entry for the report of a conflict, such as "site city-b".
	choice(e policy.Entry) string
}

// plainKind has the optional methods of orderKind, for an order with one entry and no effect.
type plainKind struct{}

func (plainKind) split(_ *State, o policy.Order) (keys, notes []string, err error) {
	return []string{o.Key}, nil, nil
}
func (plainKind) read(*State, *orders, policy.Entry)                      {}
func (plainKind) merged(*step, policy.Entry, bool)                        {}
func (plainKind) scope(policy.Entry) policy.Scope                         { return policy.Scope{} }
func (plainKind) rules(_, _ *State, _ policy.Entry) []*policy.Refusal     { return nil }
func (plainKind) describe(_, _ *State, _ policy.Entry, _ *policy.Preview) {}
func (plainKind) choice(policy.Entry) string                              { return "the setting" }

// maxNamedKeys limits the keys in the text of an order. The audit truncates long texts, which would
// remove the destination.
const maxNamedKeys = 10

// OrderText returns an order as audit records show it: "site lost city-a, city-b" or "override set
// www.shop.example. site remote ttl 30s". The order can have several entries.
func OrderText(list []policy.Entry) string {
	if len(list) == 0 {
		return ""
	}
	named := words.Each(list[:min(len(list), maxNamedKeys)], func(e policy.Entry) string { return e.Key })
	e, keys := list[0], strings.Join(named, ", ")
	if more := len(list) - len(named); more > 0 {
		keys += fmt.Sprintf(" and %d more", more)
	}
	text := string(e.Kind) + " " + keys
	if kind, isOrder := orderKinds[e.Kind]; isOrder {
		text = kind.text(e, keys)
	}
	if !e.Expires.IsZero() && !e.Deleted {
		text += " for " + words.Exact(e.Expires.Sub(e.Stamp.Time()).Round(time.Second))
	}
	return text
}

// verb returns the action that gives an order or, for a tombstone, the action that ends it.
func verb(e policy.Entry, give, end string) string {
	if e.Deleted {
		return end
	}
	return give
}
