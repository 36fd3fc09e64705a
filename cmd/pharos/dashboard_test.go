package main

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/web"
	"github.com/scloudstack/pharos/replication"
)

// fixedNode is a node whose state is a value.
type fixedNode struct {
	api.Backend
	web.BackupBackend
	status   api.Status
	datasets []replication.Status
}

func (n fixedNode) Status(context.Context) (api.Status, error) { return n.status, nil }

func (n fixedNode) Replication(context.Context) ([]replication.Status, error) { return n.datasets, nil }

func (fixedNode) Plans(context.Context) (api.Plans, error) { return api.Plans{}, nil }
func (fixedNode) Dashboards() []web.Link                   { return nil }

func (fixedNode) StoreSites() map[string]string { return nil }
func (fixedNode) Version() api.Version          { return api.Version{} }

func (fixedNode) Events(context.Context, time.Time, time.Time) ([]api.Event, error) {
	return nil, nil
}

// dashboardPage returns the page that the node serves on its socket.
func dashboardPage(t *testing.T, n fixedNode) string {
	t.Helper()
	socket, log := filepath.Join(t.TempDir(), "s"), slog.New(slog.DiscardHandler)
	server := api.New(api.Config{Socket: socket}, n, log, prometheus.NewRegistry())
	web.New(n, log, nil, nil).Register(server)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	opened := make(chan error, 1)
	running.Go(func() { server.Run(ctx, func(err error) { opened <- err }) })
	if err := <-opened; err != nil {
		t.Fatal(err)
	}

	client, page := api.NewSocketClient(socket), httptest.NewRecorder()
	defer client.Close()
	client.ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/", nil))
	return page.Body.String()
}

func TestSameLagEverywhere(t *testing.T) {
	now := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	for _, tc := range []struct {
		lag               time.Duration
		database, dataset string
	}{
		{200 * time.Millisecond, "0.2s", "200ms"},
		{12 * time.Second, "12.0s", "12s"},
		{95 * time.Second, "1m35s", "1m35s"},
		{26*time.Hour + 5*time.Minute, "26h5m", "26h5m"},
	} {
		var replica, dataset fixedNode
		replica.status.Databases = []lag.Status{{Database: "orders", Members: []lag.Member{{Site: "remote", Role: database.Replica, Received: &tc.lag}}}}
		dataset.datasets = []replication.Status{{Dataset: "photos", Target: "remote", CompleteTo: now.Add(-tc.lag)}}
		dataset.status.Summary.Now = now
		for _, shown := range []struct{ want, terminal, browser string }{
			{tc.database, printed(func(p *page) { p.databases(replica.status.Databases, now, "") }), dashboardPage(t, replica)},
			{tc.dataset, printed(func(p *page) { p.replication(dataset.datasets, false, now) }), dashboardPage(t, dataset)},
		} {
			if !strings.Contains(shown.terminal, " "+shown.want+" ") {
				t.Errorf("the terminal does not show %v as %s:\n%s", tc.lag, shown.want, shown.terminal)
			}
			if !strings.Contains(shown.browser, ">"+shown.want+"<") {
				t.Errorf("the browser does not show %v as %s:\n%s", tc.lag, shown.want, shown.browser)
			}
		}
	}
}
