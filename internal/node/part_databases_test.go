package node

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// ordersPlan returns the runner of a plan for the database orders. entries are its stored runs.
func ordersPlan(entries []policy.Entry) *plan.Runner {
	p := plan.Plan{Name: "shop", From: []policy.SiteID{"a"}, To: "b", Databases: []plan.Database{{Name: "orders"}}}
	return plan.New(plan.Config{Plans: []plan.Plan{p}}, plan.Cluster{Entries: func(context.Context) ([]policy.Entry, error) { return entries, nil }}, nil)
}

// The alarms of a database depend on the runs of its plan.
func TestDatabasePlans(t *testing.T) {
	all := []lag.Status{{Database: "orders", Members: []lag.Member{{Site: "a", Role: database.Primary}, {Site: "b", Role: database.Primary}}}}
	const promoted = "the server at b was promoted outside a plan. To keep its data, and replace that of the others, run pharos failover shop " +
		`--reason "plan shop". Otherwise, stop this server, and set it up as a new replica`
	for state, moving := range map[string]bool{"running": true, "done": false} {
		run := `{"id": "shop-1", "plan": "shop", "kind": "failover", "from": ["a"], "to": "b", "databases": ["orders"], "state": "` + state + `"}`
		entries := []policy.Entry{{Kind: policy.KindRun, Key: "shop-1", Value: []byte(run)}}
		plans := ordersPlan(entries)
		members := replicaset.Cluster{RunActivity: plans.RunActivity, Entries: func(context.Context) ([]policy.Entry, error) { return entries, nil }}
		members.Get = new(promoter).get
		if diff := cmp.Diff(lag.PlanState{Moving: moving, Blocking: moving, Promoted: promoted}, databasePlans(all, members, plans)["orders"]); diff != "" {
			t.Errorf("the run is %s (-want +got):\n%s", state, diff)
		}
	}
}

// One node of each site measures: the one with the most DSN files.
func TestOneNodeMeasures(t *testing.T) {
	n := &Node{}
	probe := config.Roles{Probe: true}
	settings := &config.Settings{Nodes: []config.Node{{Name: "a1", Site: "a", Roles: probe}, {Name: "a2", Site: "a", Roles: probe}, {Name: "b1", Site: "b", Roles: probe}}}
	n.reports.setNodes(settings)
	settings.Node = settings.Nodes[1]
	n.updateState(func(s *nodeState) { s.running = &deployment{settings: settings} })
	if n.otherMeasures(3) {
		t.Error("another node measures, but none has sent a report")
	}
	n.reports.receive([]cluster.RawValue{
		{Node: "a1", Value: []byte(`{"format": 1, "parts": {"databases": {"files": 3}}}`)},
		{Node: "b1", Value: []byte(`{"format": 1, "parts": {"databases": {"files": 9}}}`)},
	})
	for files, want := range map[int]bool{2: true, 3: true, 4: false} {
		if got := n.otherMeasures(files); got != want {
			t.Errorf("a2 has %d files and a1 has 3: found that a1 measures: %v", files, got)
		}
	}
}
