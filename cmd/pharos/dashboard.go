package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/web"
	"github.com/scloudstack/pharos/safeguard/admit"
)

func (a *app) dashboardCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "dashboard",
		Short: "Open the dashboard of the node in a browser on this machine",
		Long: `Serves the node's dashboard on a loopback port until Ctrl-C, with your role. The
printed address works once, in one browser. Nodes with api.listen serve the same
page over HTTPS.`,
		Example: `  pharos dashboard
  pharos dashboard --node edge-b`,
		Args: cobra.NoArgs,
		RunE: a.runWithNode(a.serveDashboard),
	}
}

func (a *app) serveDashboard(ctx context.Context, c *api.Client, _ []string) error {
	caller, err := c.Caller(ctx)
	if err != nil {
		return err
	}
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("dashboard: %w", err)
	}
	local := web.NewLocal(listener.Addr().String(), c)
	server := &http.Server{Handler: local, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 64 << 10, ConnContext: admit.ConnContext}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	url := local.URL()
	if err := a.printResult(map[string]string{"url": url, "author": caller.Author, "role": caller.Role}, func(p *page) {
		p.linef("Open %s", url)
		p.linef("You are signed in as %s (%s). Ctrl-C ends it.", caller.Author, caller.Role)
	}); err != nil {
		return err
	}
	if err := server.Serve(admit.Listen(listener, 128, slog.New(slog.DiscardHandler))); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("dashboard: %w", err)
	}
	return nil
}
