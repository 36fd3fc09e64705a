package node

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func TestNodeWithoutTheKeyDoesNotConfirmAnUpdate(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	const name = "_acme-challenge.shop.example."
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	a1 := c["a1"]
	text, _ := os.ReadFile(a1.configPath())
	a1.write("acme.key", `key "acme" { algorithm hmac-sha256; secret "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="; };`)
	a1.write("pharos.yaml", strings.Replace(string(text), "dns:\n", "dns:\n  updates: {acme: {tsig_file: acme.key, txt: ["+name+"]}}\n", 1))
	for _, node := range []string{"a1", "b1"} {
		if _, err := c[node].node.Reload(t.Context(), api.ReloadRequest{}, "ann"); err != nil {
			t.Fatal(err)
		}
	}
	stamps, err := a1.node.storeUpdate(t.Context(), policy.Update{Key: "acme", Changes: []policy.TextChange{{Action: policy.AddText, Name: name, Value: "token"}}})
	if err != nil {
		t.Fatal(err)
	}
	a1.override("city-b") // its acknowledgments follow those of the update
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	testkit.Until(t, "only r1 has not confirmed the update", func() bool {
		return slices.Equal(a1.node.awaitUpdate(expired, stamps), []policy.NodeID{"r1"})
	})
}
