package decide

import "github.com/scloudstack/pharos/policy"

func (s *State) ackEntry(o policy.Order, e *policy.Entry) error {
	e.Key = o.Key
	if o.Clear {
		return s.endOrder(e)
	}
	return nil
}
