package node

import "github.com/scloudstack/pharos/replication"

const surveysName = "hypervisor"

// surveysPart reports which machines the hypervisor of this node has.
func (n *Node) surveysPart(*builder) (part, error) {
	return part{name: surveysName, report: func() any { return n.replicator.OwnSurvey() }}, nil
}

// surveys returns those of the other nodes that are reachable.
func (n *Node) surveys() map[string]replication.Survey {
	all := map[string]replication.Survey{}
	for _, s := range n.reports.sections[*replication.Survey](surveysName) {
		if s.Value != nil && clock().Sub(s.Received) < replication.SurveyLife {
			all[string(s.Node)] = *s.Value
		}
	}
	return all
}
