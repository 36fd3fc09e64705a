package decide

import (
	"errors"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// gateKind opens or closes a gate of the section safety.
type gateKind struct{ plainKind }

func (gateKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	names := words.Each(s.ix.gates, func(r policy.Rule) string { return r.Name })
	if !slices.Contains(names, o.Key) {
		return unknownNameError("gate", o.Key, names)
	}
	if o.Clear {
		return errors.New("a gate is opened or closed, not cleared")
	}
	e.Value = encodeValue(policy.Gate{Open: o.GateOpen})
	return nil
}

func (gateKind) read(_ *State, o *orders, e policy.Entry) {
	_, known := o.gates[e.Key]
	if v, ok := decodeValue[policy.Gate](e); ok && known && !e.Deleted {
		o.gates[e.Key] = v.Open
	}
}

func (gateKind) merged(st *step, _ policy.Entry, _ bool) { st.touchAll() }

func (k gateKind) describe(before, _ *State, e policy.Entry, p *policy.Preview) {
	if v, _ := decodeValue[policy.Gate](e); v.Open == before.orders.gates[e.Key] {
		p.Warnings = append(p.Warnings, "gate "+e.Key+" is already "+k.choice(e))
	}
}

func (gateKind) text(e policy.Entry, keys string) string {
	if v, _ := decodeValue[policy.Gate](e); v.Open {
		return "gate open " + keys
	}
	return "gate close " + keys
}

func (gateKind) choice(e policy.Entry) string {
	if v, _ := decodeValue[policy.Gate](e); v.Open {
		return "open"
	}
	return "closed"
}

// closedGate returns the first closed gate in the order of the configuration, or "".
func (s *State) closedGate() string {
	for _, r := range s.ix.gates {
		if !s.orders.gates[r.Name] {
			return r.Name
		}
	}
	return ""
}

func (s *State) gateStatus(r policy.Rule) policy.GateStatus {
	st := policy.GateStatus{Gate: r.Name, Open: s.orders.gates[r.Name]}
	if e, ok := s.entries[policy.EntryKey{Kind: policy.KindGate, Key: r.Name}]; ok && !e.Deleted {
		st.Changed, st.Author, st.Countersigner, st.Reason = e.Stamp.Time(), e.Author, e.Countersigner, e.Reason
	}
	return st
}
