package decide

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// blockKind simulates a link failure between a node and a site.
type blockKind struct{ plainKind }

func (blockKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	node, site, both := strings.Cut(o.Key, "/")
	if !both {
		node, site = string(s.ix.cfg.Self), o.Key
	}
	e.Key = node + "/" + site
	if o.Clear {
		return s.endOrder(e, e.Key+" is not blocked", "no blocks are active", "active blocks")
	}
	if !s.ix.cfg.Drills {
		return errors.New("simulated link failures are disabled; set cluster.drills: true to enable them")
	}
	n, ok := s.ix.nodeOf[policy.NodeID(node)]
	if !ok {
		return unknownNameError("node", node, words.Each(s.ix.nodes, func(n nodeInfo) string { return string(n.ID) }))
	}
	at, err := s.site(policy.SiteID(site))
	switch {
	case err != nil:
		return err
	case s.ix.nodes[n].site == at:
		return fmt.Errorf("node %s is at site %s and can't be blocked from it", node, site)
	case o.For == 0:
		return errors.New("a block needs a duration")
	case o.For > policy.MaxBlock:
		return fmt.Errorf("found a duration of %s, expected at most %.0fh for a block", words.Exact(o.For), policy.MaxBlock.Hours())
	}
	return nil
}

func (blockKind) read(s *State, o *orders, e policy.Entry) {
	if !e.Deleted && !s.expired(e, s.now) {
		o.blocks = append(o.blocks, e)
		o.wakeAt(s.now, e.Expires)
	}
}

func (blockKind) describe(before, _ *State, e policy.Entry, p *policy.Preview) {
	if !e.Deleted {
		p.Cuts = before.blockEffect(e)
	}
}

func (blockKind) text(e policy.Entry, keys string) string {
	return verb(e, "cluster block ", "cluster unblock ") + keys
}

// blockEffect describes the nodes and checks that a block affects. The checks of other nodes are
// not known here.
func (s *State) blockEffect(block policy.Entry) string {
	node, site, _ := strings.Cut(block.Key, "/")
	far := "site " + site + ", which has no nodes"
	if at := s.ix.nodesOf[s.ix.siteOf[policy.SiteID(site)]]; len(at) > 0 {
		names := words.Each(at, func(n int) string { return string(s.ix.nodes[n].ID) })
		far = strings.Join(names, ", ") + " in " + site
	}
	if node != string(s.ix.cfg.Self) {
		return fmt.Sprintf("%s from %s, and its checks there", node, far)
	}
	probes := 0
	for i, here := range s.probed {
		if here && s.ix.targets[i].Site == policy.SiteID(site) {
			probes++
		}
	}
	return fmt.Sprintf("%s from %s, and %d of the %d targets that it checks", node, far, probes, s.checks.total)
}

// BlockedSites returns the sites to which this node simulates a link failure. It is empty, but not
// nil, if there are none or the configuration does not enable drills.
func (s *State) BlockedSites() []policy.SiteID {
	list := []policy.SiteID{}
	if !s.ix.cfg.Drills {
		return list
	}
	for _, e := range s.orders.blocks {
		if node, site, _ := strings.Cut(e.Key, "/"); node == string(s.ix.cfg.Self) {
			list = append(list, policy.SiteID(site))
		}
	}
	slices.Sort(list)
	return list
}

func (s *State) blockStatus() []policy.BlockStatus {
	list := []policy.BlockStatus{}
	for _, e := range s.orders.blocks {
		node, site, _ := strings.Cut(e.Key, "/")
		list = append(list, policy.BlockStatus{
			Node: policy.NodeID(node), Site: policy.SiteID(site), Author: e.Author, Reason: e.Reason, Given: e.Stamp.Time(), Expires: e.Expires,
			Ignored: !s.ix.cfg.Drills,
		})
	}
	return list
}
