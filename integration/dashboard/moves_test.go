package dashboard

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/scloudstack/pharos/internal/api"
)

// flapping is the number of services that fail in turn. Each has its own health check.
const flapping = 5

// failInTurn returns a function that breaks the next service in city-a and repairs an earlier one.
// One call per second causes one automatic failover and one return per second.
func (d *demo) failInTurn() func(n int) {
	d.t.Helper()
	listener, err := d.host.Listen("tcp", ":18081")
	if err != nil {
		d.t.Fatal(err)
	}
	var broken [flapping]atomic.Bool
	server := httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		service, err := strconv.Atoi(r.URL.Path[1:])
		if err != nil || broken[service].Load() && fmt.Sprint(r.Context().Value(http.LocalAddrContextKey)) == "127.0.1.1:18081" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}}
	server.Start()
	d.t.Cleanup(server.Close)
	config := d.read("pharos.yaml")
	for i := range flapping {
		config = strings.Replace(config, ":18080/healthz?", fmt.Sprintf(":18081/%d?", i), 1)
	}
	d.reload(config)
	return func(n int) {
		broken[n%flapping].Store(true)
		broken[(n+flapping-2)%flapping].Store(false) // two seconds exceed its fall, three its rise
	}
}

// override gives order number n. The orders send 50 services to city-b in turn, then to city-a, and so on.
func (d *demo) override(n int) {
	d.t.Helper()
	service, site := n%50, []string{"city-b", "city-a"}[n/50%2]
	order := fmt.Sprintf(`{"kind":"override","key":"service/s%d","override":{"site":%q},"reason":"test"}`, service, site)
	d.run("curl", "--silent", "--fail", "--unix-socket", d.socket("edge-b"), "--json", order, "http://node/v1/orders")
}

// automaticMoves returns the number of failovers and returns of all services so far.
func (d *demo) automaticMoves() (n int) {
	for _, s := range d.status("edge-b").Decision.Services {
		n += int(s.Move)
	}
	return n
}

func (d *demo) status(node string) (status api.Status) {
	d.t.Helper()
	if err := json.Unmarshal([]byte(d.pharos("status", "--node", node, "-o", "json")), &status); err != nil {
		d.t.Fatal(err)
	}
	return status
}
