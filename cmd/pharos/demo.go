package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/demo"
)

func (a *app) demoCmd() *cobra.Command {
	var d demo.Demo
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run three sites on this machine, without root or configuration",
		Long: `Starts a cluster of three sites on loopback addresses. Each site has a node and a
load balancer, and a server of the database shopdb if PostgreSQL is installed:

  city-a   edge-a 127.0.0.1   load balancer 127.0.1.1   database 127.0.1.20
  city-b   edge-b 127.0.0.2   load balancer 127.0.2.1   database 127.0.2.20
  remote   edge-r 127.0.0.3   load balancer 127.0.3.1   database 127.0.3.20

The cluster steers www.shop.example. With the database, a customer keeps ordering
there, and the commands below wait for their effect. A cut link stops no copies
of files. shopdb is backed up to the site remote: try 'pharos backup list',
'pharos drill to-remote', and 'pharos restore' after drop-table.

Use the other commands with --data-dir, and with --node for another node than
the first that runs. A node that dies is restarted. Ctrl-C ends the demo; the
next one continues with the same configuration and state.`,
		Example: `  pharos demo
  dig @127.0.0.1 -p 5300 www.shop.example +short
  pharos demo fail city-a        # the load balancer answers 503; undo: repair
  pharos demo kill city-a        # the whole site is gone; undo: revive
  pharos demo cut dwdm           # a link fails; undo: reconnect
  pharos demo isolate remote     # all links of a site fail; undo: reconnect
  pharos demo drop-table         # the orders are gone; undo: pharos restore
  pharos demo orders             # count the customer's orders in the database`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return a.runDemo(cmd, &d) },
	}
	cmd.Flags().IntVar(&d.Port, "port", demo.DefaultPort, "UDP and TCP `port` for DNS; 0 selects a free one")
	cmd.Flags().BoolVar(&d.NoDatabase, "no-database", false, "run without PostgreSQL and the customer")
	cmd.AddCommand(
		a.demoControlCmd("fail", "SITE", "Make the load balancer of a site answer 503"),
		a.demoControlCmd("repair", "SITE", "Repair the load balancer of a site"),
		a.demoControlCmd("kill", "SITE", "Kill the node, the load balancer and the database of a site"),
		a.demoControlCmd("revive", "SITE", "Start a killed site again"),
		a.demoControlCmd("cut", "LINK", "Cut a link between two sites"),
		a.demoControlCmd("isolate", "SITE", "Cut all links of a site"),
		a.demoControlCmd("reconnect", "LINK|SITE", "Reconnect a link, or all links of a site"),
		&cobra.Command{
			Use: "orders", Short: "Count the customer's orders, and describe the last outage",
			Example: "  pharos demo orders", Args: cobra.NoArgs, RunE: a.tellDemo,
		},
		&cobra.Command{
			Use: "drop-table", Short: "Drop the table of the orders, and show how to restore it",
			Example: "  pharos demo drop-table", Args: cobra.NoArgs, RunE: a.tellDemo,
		},
		&cobra.Command{
			Use: "shop ADDRESS", Short: "Serve the working directory; the drill of the demo runs this",
			Example: "  pharos demo shop 127.0.3.1:8080", Hidden: true, Args: requireArgs("ADDRESS"),
			RunE: func(cmd *cobra.Command, args []string) error { return demo.ServeDrill(cmd.Context(), args[0]) },
		},
		&cobra.Command{
			Use: "rebuild -- SITE [--full] PRIMARY", Short: "Rebuild a database server; the nodes of the demo run this",
			Example: "  pharos demo rebuild city-a 127.0.2.20:5432", Hidden: true, Args: cobra.RangeArgs(2, 3), RunE: a.tellDemo,
		},
	)
	for _, verb := range []string{"stop-database", "start-database"} {
		cmd.AddCommand(&cobra.Command{
			Use: verb + " SITE", Short: "Control a database server; the nodes of the demo run this for a restore",
			Example: "  pharos demo " + verb + " city-a", Hidden: true, Args: requireArgs("SITE"), RunE: a.tellDemo,
		})
	}
	return cmd
}

func (a *app) runDemo(cmd *cobra.Command, d *demo.Demo) error {
	if d.Port < 0 || d.Port > 65535 {
		return usagef("--port %d: expected 0 to 65535", d.Port)
	}
	if a.output == "json" {
		return usagef("-o json is not supported by demo: use it with other commands")
	}
	dir, err := a.demoDir()
	if err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	d.Dir, d.Program, d.Say, d.Out = dir, program, commandName(), a.out
	return d.Run(cmd.Context())
}

func (a *app) demoControlCmd(verb, arg, short string) *cobra.Command {
	return &cobra.Command{
		Use:       verb + " " + arg + "...",
		Short:     short,
		Example:   "  pharos demo " + verb + " " + demo.Names(verb)[0],
		Args:      func(cmd *cobra.Command, args []string) error { return requireArgs(arg)(cmd, args[:min(len(args), 1)]) },
		ValidArgs: demo.Names(verb),
		RunE:      a.tellDemo,
	}
}

// tellDemo sends a command to the running demo, and prints its effect.
func (a *app) tellDemo(cmd *cobra.Command, args []string) error {
	dir, err := a.demoDir()
	if err != nil {
		return err
	}
	if a.output != "json" {
		return demo.Tell(cmd.Context(), dir, &lineWriter{page: a.page()}, cmd.Name(), args...)
	}
	var done strings.Builder
	if err := demo.Tell(cmd.Context(), dir, &done, cmd.Name(), args...); err != nil {
		return err
	}
	return a.printJSON(map[string]string{"name": strings.Join(args, " "), "done": strings.TrimSpace(done.String())})
}

// lineWriter prints each complete line on a page.
type lineWriter struct {
	page *page
	rest string
}

func (w *lineWriter) Write(text []byte) (int, error) {
	lines := strings.Split(w.rest+string(text), "\n")
	for _, line := range lines[:len(lines)-1] {
		w.page.linef("%s", safe(line))
	}
	w.rest = lines[len(lines)-1]
	return len(text), nil
}

// demoDir returns the absolute path of the selected data folder, by default the demo's own.
func (a *app) demoDir() (string, error) {
	dir, explicit := a.dataFolder()
	if !explicit {
		dir = demo.DefaultDir()
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", fmt.Errorf("demo folder %s: %w", dir, err)
	}
	return abs, nil
}

// commandName returns the command that starts this program, for examples that can be pasted.
func commandName() string {
	if found, err := exec.LookPath("pharos"); err == nil {
		if self, err := os.Executable(); err == nil && found == self {
			return "pharos"
		}
	}
	return os.Args[0]
}
