package main

import (
	"bytes"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/internal/api"
)

const reverseConfig = `
sites:
  city-a: {metro: city}
nodes:
  edge-a: {site: city-a, address: 127.0.0.1, roles: [replicate]}
stores:
  west: {site: city-a, dir: /srv/west}
  east: {site: city-a, dir: /srv/east}
  north: {site: city-a, dir: /srv/north}
datasets:
  photos: {from: west, to: [east, north], incremental: 15m}
`

// The order begins a new state, which has no findings.
func TestReverseWarnsOfClosedFiles(t *testing.T) {
	const copies = `[
		{"dataset": "photos", "source": "west", "target": "east", "closed": {"count": 1}},
		{"dataset": "photos", "source": "west", "target": "north"},
		{"dataset": "other", "source": "west", "target": "north", "closed": {"count": 1}}]`
	for from, warns := range map[string]bool{"east": true, "north": false} {
		dir := t.TempDir()
		var status api.Status
		status.Node.Config = filepath.Join(dir, "pharos.yaml")
		if err := os.WriteFile(status.Node.Config, []byte(reverseConfig), 0o600); err != nil {
			t.Fatal(err)
		}
		socket := filepath.Join(dir, "s")
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		var reversed atomic.Bool
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var reply any = status
			switch {
			case r.Method == http.MethodPost:
				reversed.Store(true)
				reply = api.ReplicationReceipt{}
			case r.URL.Path == "/v1/replication" && reversed.Load():
				reply = json.RawMessage("[]")
			case r.URL.Path == "/v1/replication":
				reply = json.RawMessage(copies)
			}
			json.NewEncoder(w).Encode(reply)
		})}}
		server.Start()
		t.Cleanup(server.Close)

		var out bytes.Buffer
		a := &app{out: &out, err: &out, socket: socket, dataDir: dir, getenv: func(string) string { return "" }}
		err = a.reverse(t.Context(), "photos", from, false)
		if err != nil || !reversed.Load() || strings.Contains(out.String(), "chmod has closed 1 file") != warns {
			t.Errorf("--from %s: found the error %v and the output\n%s", from, err, &out)
		}
	}
}
