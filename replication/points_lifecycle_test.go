//go:build !race

package replication

import (
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestLifecycleRules changes the rules of a bucket between runs. It has rules only with MinIO, because versitygw lacks them.
func TestLifecycleRules(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartVersionedServer(t)
	rig, _ := newPointRig(t)
	settings := server.LockedSettings(t, "vault")
	home, err := rig.open(t.Context(), Location{Name: "vault", S3: settings, Prefix: "vms/"})
	if err != nil {
		t.Fatal(err)
	}
	recommended := lifecycle.Rule{ // as in deploy/s3/lifecycle.json
		Expiration:                  lifecycle.Expiration{DeleteMarker: true},
		NoncurrentVersionExpiration: lifecycle.NoncurrentVersionExpiration{NoncurrentDays: 1},
	}
	byAge := lifecycle.Rule{Expiration: lifecycle.Expiration{Days: 35}}
	for _, rule := range []lifecycle.Rule{recommended, byAge, recommended} {
		if storetest.IsMinIO() {
			rule.ID, rule.Status, rule.RuleFilter.Prefix = "vms", "Enabled", "vms/"
			rules := &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}
			if err := server.Client(t).SetBucketLifecycle(t.Context(), settings.Bucket, rules); err != nil {
				t.Fatal(err)
			}
		}
		res := rig.dataset.method().run(t.Context(), rig.job, request{home: home}, rig.progress)
		want := storetest.IsMinIO() && rule.Expiration.Days > 0
		if res.err != nil || strings.Contains(res.warning, "lifecycle rule") != want {
			t.Errorf("found %q and %v, expected a warning: %t", res.warning, res.err, want)
		}
	}
}
