package node

import (
	"cmp"
	"slices"

	"github.com/scloudstack/pharos/replication"
)

// recoveryKeyPart reports which key for recovery points this node has.
func (n *Node) recoveryKeyPart(*builder) (part, error) {
	return part{name: "recovery-key", report: func() any { return n.replicator.OwnKey() }}, nil
}

// recoveryKeys returns the nodes that have a key for recovery points.
func (n *Node) recoveryKeys() []replication.KeyHolder {
	keys := []replication.KeyHolder{}
	if own := n.replicator.OwnKey(); own != nil {
		keys = append(keys, *own)
	}
	for _, s := range n.reports.sections[*replication.KeyHolder]("recovery-key") {
		if s.Value != nil {
			keys = append(keys, *s.Value)
		}
	}
	slices.SortFunc(keys, func(a, b replication.KeyHolder) int { return cmp.Compare(a.Node, b.Node) })
	return keys
}
