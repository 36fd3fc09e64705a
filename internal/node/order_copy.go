package node

import (
	"context"
	"slices"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// copyFirst gives a return or a drain after the copies of the services that it moves. It holds no lock
// during the copies, so that other orders are possible.
func (n *Node) copyFirst(ctx context.Context, o policy.Order, g api.OrderOptions) (api.OrderResult, error) {
	planned, err := n.previewOrder(ctx, o)
	if err != nil || len(planned.Copies) == 0 {
		return n.giveOrder(ctx, o, g)
	}
	if err := admitOrder(planned, g, "this order"); err != nil {
		return api.OrderResult{}, err
	}
	if err := n.handover.Copy(ctx, planned.Copies); err != nil {
		return api.OrderResult{}, err
	}
	if o.Kind == policy.KindReturn { // an automatic return may have waited for the same copies
		o.Copied, g.Expect = planned.Copies, ""
	}
	return n.givePrepared(ctx, o, g, planned)
}

// givePrepared gives an order after the copies of its preview. The result names those that may differ from their source.
func (n *Node) givePrepared(ctx context.Context, o policy.Order, g api.OrderOptions, planned policy.Preview) (api.OrderResult, error) {
	doubts := n.handover.Doubts(planned.Copies)
	result, err := n.giveOrder(ctx, o, g)
	if err != nil {
		return result, err
	}
	includePreparation(&result.Preview, planned)
	result.Doubts = doubts
	return result, nil
}

// includePreparation adds the copies before an order to its effect, and the answers that changed meanwhile.
func includePreparation(p *policy.Preview, planned policy.Preview) {
	p.Copies = planned.Copies
	for i, name := range p.Names {
		if j := slices.IndexFunc(planned.Names, func(p policy.PreviewName) bool { return p.Name == name.Name }); j >= 0 {
			first := planned.Names[j]
			p.Names[i].Before, p.Names[i].Changed = first.Before, name.Changed || first.Changed && first.Before != name.After
		}
	}
}
