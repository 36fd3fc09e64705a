package node

import (
	"testing"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe/hosts"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
)

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{
		"report": report{}, "report/api": []api.SignOuts{}, "report/bgp": routes{}, "report/databases": databaseReport{},
		"report/hosts": hosts.Report{}, "entry/addresses": policy.HostAddresses{},
		"report/links": linksReport{}, "report/plan": []plan.Overview{}, "report/promotion": []failover.Status{},
		"report/recovery-key": replication.KeyHolder{}, "report/fence": []fencer.Status{}, "report/replicate": []replication.Status{},

		"entry/active-metro": policy.ActiveMetro{}, "entry/audit": cluster.Record{}, "entry/copy": policy.CopyState{},
		"entry/copy-request": policy.CopyRequest{}, "entry/direction": replication.Direction{}, "entry/fall": policy.OverrideEnd{},
		"entry/gate": policy.Gate{}, "entry/move": policy.Move{}, "entry/override": policy.Override{}, "entry/primary": replicaset.Primary{},
		"entry/return": policy.ReturnOrder{}, "entry/roles": policy.Roles{}, "entry/run": plan.Run{},
		"entry/run-command": plan.Command{}, "entry/sent": policy.Sent{}, "entry/site-lost": policy.SiteLost{},

		"folder/configuration": savedConfig{}, "folder/health": policy.HealthEntry{}, "folder/keys": keyHistory{},
	})
}
