package decide

import (
	"errors"

	"github.com/scloudstack/pharos/policy"
)

func (s *State) gateEntry(o policy.Order, e *policy.Entry) error {
	if _, ok := s.ix.gates[o.Key]; !ok {
		var names []string
		for _, r := range s.ix.cfg.Rules {
			if r.Service == "" {
				names = append(names, r.Name)
			}
		}
		return unknownNameError("gate", o.Key, names)
	}
	if o.Clear {
		return errors.New("a gate is opened or closed, not cleared")
	}
	e.Key, e.Value = o.Key, encodeValue(policy.Gate{Open: o.GateOpen})
	return nil
}

// closedGate returns the first closed gate in the order of the configuration, or "".
func (s *State) closedGate() string {
	for _, r := range s.ix.cfg.Rules {
		if open, ok := s.orders.gates[r.Name]; ok && !open {
			return r.Name
		}
	}
	return ""
}

func (s *State) gateStatus(r policy.Rule) policy.GateStatus {
	st := policy.GateStatus{Gate: r.Name, Open: s.orders.gates[r.Name]}
	if e, ok := s.entries[policy.EntryKey{Kind: policy.KindGate, Key: r.Name}]; ok && !e.Deleted {
		st.Changed, st.Author, st.Reason = e.Stamp.Time(), e.Author, e.Reason
	}
	return st
}
