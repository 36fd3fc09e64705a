package plan

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// The owner of the step promote may have failed before it published the primary.
func TestRedirectPublishesThePrimary(t *testing.T) {
	for recorded, want := range map[policy.SiteID][]policy.SiteID{"remote": {"remote"}, "city-b": nil} {
		follows := &policy.FollowStatus{Database: "orders", Primary: "city-a"}
		var published []policy.SiteID
		x := &execution{run: &Run{To: "remote", Databases: []string{"orders"}}, cluster: Cluster{
			State: func(context.Context) (policy.Status, error) {
				return policy.Status{Services: []policy.ServiceStatus{{Service: "orders-db", Follows: follows}}}, nil
			},
			Entries: func(context.Context) ([]policy.Entry, error) {
				return []policy.Entry{{Kind: policy.KindPrimary, Key: "orders", Value: []byte(`{"database":"orders","site":"` + recorded + `"}`)}}, nil
			},
			Publish: func(_ context.Context, _ string, site policy.SiteID) error {
				follows.Primary, published = site, append(published, site)
				return nil
			},
		}}
		x.resources = []resource{&databases{execution: x, sets: []replicaSet{{Database: &Database{Name: "orders"}}}}}
		step := x.step(StepRedirect)
		if c := step.check(t.Context()); c.Met || c.Change == "" {
			t.Errorf("before the publication: %+v", c)
		}
		if err := step.apply(t.Context()); err != nil || !slices.Equal(published, want) {
			t.Errorf("recorded at %s: published %v, expected %v; error: %v", recorded, published, want, err)
		}
		if c := step.check(t.Context()); c.Met != (want != nil) {
			t.Errorf("recorded at %s: %+v", recorded, c)
		}
	}
}

func TestRunBlocksTheFollowersOfItsDatabase(t *testing.T) {
	services := []policy.ServiceStatus{
		{Follows: &policy.FollowStatus{Database: "orders"}},
		{Follows: &policy.FollowStatus{Database: "stock"}},
	}
	MarkBlocked(services, []Run{{ID: "orders-1", Databases: []string{"orders"}, Sequence: moveSequence, Step: StepSync, Blocked: time.Now()}})
	if services[0].BlockedBy != "orders-1" || services[1].BlockedBy != "" {
		t.Errorf("found %+v", services)
	}
}
