package backup

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestStalledStore stops one connection to the store in the middle of a backup, and another in the
// middle of a restore.
func TestStalledStore(t *testing.T) {
	tier.Soak(t, 80*time.Second)
	vault := storetest.StartServer(t)
	bucket := vault.Settings(t, "")
	proxy := testkit.StartHangingProxy(t, strings.TrimPrefix(vault.URL, "http://"))
	image := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(image)
	n := nodeIn(t, t.TempDir())
	newKey(t, n.dir)
	testkit.WriteFiles(t, n.dir, map[string]string{
		"images/a.raw": string(image),
		"pharos.yaml": fmt.Sprintf(`
node: {name: edge-a1, roles: [dns, probe, replicate]}
dns: {listen: ["%s"]}
encryption: {key_file: recovery.key}
stores: {vault: {s3: {endpoint: "http://%s", bucket: %s, credentials_file: %s}}}
datasets: {vms: {from: {node: edge-a1, path: images}, to: vault, incremental: 20s}}
`, testkit.FreeAddress(t), proxy.Address, bucket.Bucket, bucket.CredentialsFile),
	})
	proxy.HangOnce("PUT /", 1<<20)
	n.Start()
	n.complete()
	n.Kill()

	proxy.HangOnce("HTTP/1.1 20", 1<<20)
	restore := n.Command("restore", "vms", "--config", "pharos.yaml", "--to", "restored")
	if err := restore.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = restore.Process.Kill() })
	if err := restore.Wait(); err != nil {
		t.Fatalf("restore: %v", err)
	}
	if got, err := os.ReadFile(filepath.Join(n.dir, "restored/a.raw")); err != nil || !bytes.Equal(got, image) {
		t.Errorf("restored %d other bytes: %v", len(got), err)
	}
	if hung := proxy.Hung.Load(); hung != 2 {
		t.Errorf("found %d stalls, expected 2", hung)
	}
}
