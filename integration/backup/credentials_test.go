package backup

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestRenewedCredentials copies one large file and stores two logs with credentials from MinIO's STS. These last at least
// 15 minutes, so the program states an earlier expiry, which a proxy enforces.
func TestRenewedCredentials(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.Needs("minio"))
	t.Setenv("PHAROS_S3", "minio")
	p, m := createPostgreSQL(t), createMariaDB(t)
	n := newNode(t, p, m)
	n.complete()
	n.Kill()
	var expiries sync.Map // by token
	var issued, refused atomic.Int64
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		sts := credentials.STSAssumeRole{STSEndpoint: n.vault.URL, Options: credentials.STSAssumeRoleOptions{AccessKey: storetest.AccessKey, SecretKey: storetest.SecretKey}}
		v, err := sts.RetrieveWithCredContext(nil)
		if err != nil {
			t.Error(err)
		}
		end := time.Now().Add(16 * time.Second)
		expiries.Store(v.SessionToken, end)
		issued.Add(1)
		_ = json.NewEncoder(w).Encode(map[string]any{"Version": 1, "AccessKeyId": v.AccessKeyID, "SecretAccessKey": v.SecretAccessKey, "SessionToken": v.SessionToken, "Expiration": end})
	}))
	defer issuer.Close()
	guarded := n.vault.Guarded(t, func(r *http.Request) bool {
		end, known := expiries.Load(r.Header.Get("X-Amz-Security-Token") + r.URL.Query().Get("X-Amz-Security-Token"))
		valid := known && time.Now().Before(end.(time.Time))
		if !valid {
			refused.Add(1)
		}
		return valid
	})
	config, err := os.ReadFile(n.Config)
	if err != nil {
		t.Fatal(err)
	}
	large := make([]byte, 200<<20)
	_, _ = rand.Read(large)
	testkit.WriteFiles(t, n.dir, map[string]string{
		"files/large": string(large),
		"aws.ini":     fmt.Sprintf("[backup]\ncredential_process = curl -s --noproxy '*' %s\n[other]\naws_access_key_id = nobody\n", issuer.URL),
		"pharos.yaml": strings.NewReplacer(n.vault.URL, guarded, n.bucket.CredentialsFile, "aws.ini, profile: backup", "stores: {", "stores: {files: {dir: files}, ",
			"datasets:\n", "datasets:\n  files: {from: files, to: vault/files, incremental: daily, bandwidth: 40Mbit/s}\n").Replace(string(config)),
	})
	n.Start()
	loads := []*load{newLoad(t, p, 50), newLoad(t, m, 50)}
	testkit.Within(t, 5*time.Minute, func() error {
		all, err := n.status()
		for _, s := range all {
			if s.Condition == "failed" {
				t.Fatalf("%+v", s)
			}
		}
		if err == nil && all["files"].CompleteTo.IsZero() {
			err = fmt.Errorf("found %+v, expected a complete copy", all["files"])
		}
		return err
	})
	renewals := issued.Load() - 1
	for _, l := range loads {
		l.stop()
	}
	stopped := time.Now()
	testkit.Eventually(t, func() error {
		all, err := n.status()
		for _, s := range []status{all["shopdb"], all["stock"]} {
			if !s.CompleteTo.After(stopped) || len(s.LogEnds) > 0 {
				err = fmt.Errorf("found %+v, expected a complete log without gaps", s)
			}
		}
		return err
	})
	if out, err := n.Command("replication", "compare", "files", "--contents", "--config", n.Config).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	if first := loads[0].lost(n.restoreOrders("")); !first.IsZero() {
		t.Errorf("rows since %v are lost", first)
	}
	out, _ := n.Command("replication", "status", "shopdb").CombinedOutput()
	t.Logf("%d renewals during the copy, %d refused requests\n%s", renewals, refused.Load(), out)
	if renewals < 3 || refused.Load() > 0 || !strings.Contains(string(out), "credential_process of profile backup") {
		t.Error("expected 3 renewals, no refused request, and the source of the credentials")
	}
}
