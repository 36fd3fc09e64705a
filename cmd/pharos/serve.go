package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy"
)

type serveFlags struct {
	config    string
	node      string
	volatile  bool
	logFormat string
	logLevel  string
}

func (a *app) serveCmd() *cobra.Command {
	var f serveFlags
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long: `Runs a node until SIGTERM or Ctrl-C. SIGHUP loads the configuration again, like
'pharos reload', unless a reload waits for its confirmation. If the configuration
has errors at the start, the node uses the last confirmed one, with an alarm.

The node needs no root. It keeps the capabilities that its roles need, if it has
them, and drops all others:
  CAP_NET_BIND_SERVICE   port 53, and 443 of the API
  CAP_NET_RAW            icmp checks
  CAP_NET_ADMIN          role bgp: adds the VIPs to the host
  CAP_DAC_READ_SEARCH    role replicate: reads the sources of recovery points`,
		Example: `  pharos serve --config /etc/pharos/pharos.yaml
  pharos serve --config pharos.yaml --node edge-b1 --data-dir /tmp/edge-b1`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return a.serve(cmd.Context(), f) },
	}
	cmd.Flags().StringVarP(&f.config, "config", "c", defaultConfig, "configuration `file`")
	cmd.Flags().StringVar(&f.node, "node", "", "`name` of this node in the section nodes (default $PHAROS_NODE, node.name, or the host name)")
	cmd.Flags().BoolVar(&f.volatile, "volatile", false, "accept orders in memory while the disk is not writable")
	cmd.Flags().StringVar(&f.logFormat, "log-format", "text", "`format` of the log, which goes to standard error: text or json")
	cmd.Flags().StringVar(&f.logLevel, "log-level", "info", "minimum `level` of log messages: debug, info, warn or error")
	return cmd
}

func (a *app) serve(ctx context.Context, f serveFlags) error {
	log, err := newLogger(a, f)
	if err != nil {
		return err
	}
	path, err := filepath.Abs(f.config)
	if err != nil {
		return fmt.Errorf("configuration %s: %w", f.config, err)
	}
	load := config.Options{Node: f.node, DataDir: a.dataDir, Getenv: a.getenv}
	settings, rejected, err := loadForStart(path, load, log)
	if err != nil {
		return err
	}
	// Without a limit, Go's heap grows to twice its live data. The programs that a node starts share its control group.
	if _, err := memlimit.Set(memlimit.WithRatio(0.75)); err != nil {
		log.Debug("the memory limit of the control group is not known", "error", err)
	}
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	n, err := node.New(settings, node.Options{
		Load: load, Version: buildVersion(), Log: log, Rejected: rejected,
		Volatile: f.volatile, DropPrivileges: true, Hangup: hangup,
	})
	if err != nil {
		return err
	}
	if a.serving != nil {
		a.serving(n, settings.DataDir)
	}
	return n.Run(ctx)
}

// loadForStart returns the settings to start with. If the files have errors, these are the last confirmed settings, and
// rejected has the errors: a mistake that a reload rejected must not stop the node at its next start.
func loadForStart(path string, opt config.Options, log *slog.Logger) (settings *config.Settings, rejected policy.Problems, err error) {
	start := opt
	start.Starting = true
	settings, warnings, err := config.Load(path, start)
	for _, w := range warnings {
		log.Warn("configuration", "warning", w.String())
	}
	if err == nil {
		return settings, nil, nil
	}
	last, unusable := node.LastSettings(path, opt)
	if unusable != nil {
		if !errors.Is(unusable, fs.ErrNotExist) {
			log.Error("can't start with the last confirmed configuration", "error", unusable)
		}
		return nil, nil, err
	}
	log.Error("the configuration has errors: the node starts with the last confirmed one", "config", path, "error", err)
	return last, policy.ProblemsOf(err), nil
}

func newLogger(a *app, f serveFlags) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(strings.ToUpper(f.logLevel))); err != nil {
		return nil, usagef("--log-level %q: expected debug, info, warn or error", f.logLevel)
	}
	opt := &slog.HandlerOptions{Level: level}
	switch f.logFormat {
	case "text":
		return slog.New(slog.NewTextHandler(a.err, opt)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(a.err, opt)), nil
	default:
		return nil, usagef("--log-format %q: expected text or json", f.logFormat)
	}
}
