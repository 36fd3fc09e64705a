package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/demo"
)

func (a *app) demoCmd() *cobra.Command {
	var port int
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run three sites on this machine, without root or configuration",
		Long: `Starts a cluster of three sites on loopback addresses. Each site has a node and a
load balancer:

  city-a   edge-a 127.0.0.1   load balancer 127.0.1.1
  city-b   edge-b 127.0.0.2   load balancer 127.0.2.1
  remote   edge-r 127.0.0.3   load balancer 127.0.3.1

The cluster steers www.shop.example. Use the other commands with --data-dir, and
with --node for a node other than edge-a. A node that dies is restarted. Ctrl-C
ends the demo; the next one continues with the same configuration and state.`,
		Example: `  pharos demo
  dig @127.0.0.1 -p 5300 www.shop.example +short
  pharos demo fail city-a        # the load balancer answers 503; undo: repair
  pharos demo kill city-a        # node and load balancer are gone; undo: revive
  pharos demo cut dwdm           # a link fails; undo: reconnect
  pharos demo isolate remote     # all links of a site fail; undo: reconnect`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return a.runDemo(cmd, port) },
	}
	cmd.Flags().IntVar(&port, "port", demo.DefaultPort, "UDP and TCP `port` for DNS; 0 selects a free one")
	cmd.AddCommand(
		a.demoControlCmd("fail", "SITE", "Make the load balancer of a site answer 503"),
		a.demoControlCmd("repair", "SITE", "Repair the load balancer of a site"),
		a.demoControlCmd("kill", "SITE", "Kill the node of a site with SIGKILL, and its load balancer"),
		a.demoControlCmd("revive", "SITE", "Start the node and the load balancer of a site again"),
		a.demoControlCmd("cut", "LINK", "Cut a link between two sites"),
		a.demoControlCmd("isolate", "SITE", "Cut all links of a site"),
		a.demoControlCmd("reconnect", "LINK|SITE", "Reconnect a link, or all links of a site"),
	)
	return cmd
}

func (a *app) runDemo(cmd *cobra.Command, port int) error {
	if port < 0 || port > 65535 {
		return usagef("--port %d: expected 0 to 65535", port)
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
	d := &demo.Demo{Dir: dir, Port: port, Program: program, Say: commandName(), Out: a.out}
	return d.Run(cmd.Context())
}

func (a *app) demoControlCmd(verb, arg, short string) *cobra.Command {
	return &cobra.Command{
		Use:       verb + " " + arg,
		Short:     short,
		Example:   "  pharos demo " + verb + " " + demo.Names(verb)[0],
		Args:      requireArgs(arg),
		ValidArgs: demo.Names(verb),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := a.demoDir()
			if err != nil {
				return err
			}
			done, err := demo.Tell(cmd.Context(), dir, verb, args[0])
			if err != nil {
				return err
			}
			return a.printResult(map[string]string{"name": args[0], "done": done}, func(p *page) { p.linef("%s", done) })
		},
	}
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
