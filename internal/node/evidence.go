package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	runreport "github.com/scloudstack/pharos/internal/report"
	"github.com/scloudstack/pharos/policy"
)

// RunEvidence implements api.ReportBackend.
func (n *Node) RunEvidence(ctx context.Context, run string) (api.RunEvidence, error) {
	set := n.state().running.settings
	keys, err := n.loop.query(ctx, func(l *loop, _ time.Time) map[*cluster.Sealed][]byte {
		keys := map[*cluster.Sealed][]byte{}
		for s := range l.Replica.Entries(policy.KindRun, policy.KindDrill) {
			keys[s] = l.Replica.Signer(s)
		}
		return keys
	})
	if err != nil {
		return api.RunEvidence{}, err
	}
	var entries []runreport.SignedEntry
	selected := runreport.SelectGroup(run, slices.Collect(maps.Keys(keys)))
	group := len(selected) > 0
	if !group {
		selected = runreport.Select(run, slices.Collect(maps.Keys(keys)))
	}
	for _, s := range selected {
		entries = append(entries, runreport.SignedEntry{Sealed: s.Bytes(), Key: keys[s]})
	}
	if len(entries) == 0 {
		return api.RunEvidence{}, api.ErrNotFound.Errorf("there is no run %s: see pharos plan list", run)
	}
	e := api.RunEvidence{Cluster: set.Policy.Cluster, Entries: entries, Group: group}
	if err := e.Check(Signers(e.Cluster, set.Nodes)); err != nil {
		e.Warning = err.Error()
	}
	return e, nil
}

// Signers returns the nodes of a configuration for the verification of reports.
func Signers(cluster string, nodes []config.Node) []runreport.Signer {
	list := make([]runreport.Signer, len(nodes))
	for i, n := range nodes {
		list[i] = runreport.Signer{Cluster: cluster, Node: n.Name, Key: n.PublicKey, Roles: writerRoles(n)}
	}
	return list
}
