package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy/words"
)

// defaultConfig is the path of the configuration if no flag sets it.
const defaultConfig = "/etc/pharos/pharos.yaml"

// app has the output streams and global flags of a command.
type app struct {
	out, err io.Writer
	getenv   func(string) string
	// mirror also gets all wrapped text. With it, tests check the width while they match whole sentences.
	mirror *page
	// serving gets the node of serve before it runs; nil except in tests, which record the input of its summary.
	serving func(n *node.Node, dataDir string)

	output  string
	dataDir string
	node    string
	socket  string
	remote  api.Remote

	verbose      bool // status --verbose
	decidesAlone bool // plan resume --break-glass approvals
}

// execute runs the command in args and returns the exit code.
func (a *app) execute(ctx context.Context, args []string) int {
	root := a.root()
	root.SetArgs(args)
	root.SetOut(a.out)
	root.SetErr(a.err)
	cmd, err := root.ExecuteContextC(ctx)
	return a.reportError(cmd, err)
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "pharos",
		Short: "Disaster recovery for your own data centers",
		Long: `Pharos checks the load balancers of several sites and answers DNS for business
domains with the address of a healthy one. It also fails databases over within a
metro, and makes backups of files, databases and machines. Manual orders always
win over automation and survive restarts.

Commands connect to the node through the Unix socket in its data folder, or over
HTTPS with --server. The node identifies you by your Unix user, your client
certificate or your token.

Text fits the terminal, or 100 columns; $COLUMNS overrides that. Scripts should
use -o json.

Exit codes: 0 done · 1 failed or rejected · 2 usage error · 3 partially applied
(for example, an order that one of the nodes has not stored yet).`,
		Example: `  pharos demo                                   # three sites on this machine, no root
  pharos status
  pharos failover to-remote --dry-run
  pharos backup list
  pharos restore shopdb --at "2 hours ago"      # return a database to a time
  pharos restore documents --prefix letters/offer.odt --to /tmp/offer   # one file`,
		Version:       versionText(buildVersion()),
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetVersionTemplate("pharos {{.Version}}\n")
	f := root.PersistentFlags()
	f.StringVarP(&a.output, "output", "o", "text", "output `format`: text or json; html for plan report")
	f.StringVar(&a.dataDir, "data-dir", "", "the node's data `folder` (default $PHAROS_DATA_DIR, else "+config.DefaultDataDir+")")
	f.StringVar(&a.node, "node", "", "`name` of the node, if the data folder has several (default: the first)")
	f.StringVar(&a.socket, "socket", "", "`path` of the node's Unix socket (default "+api.SocketName+" in the data folder)")
	f.StringVar(&a.remote.URL, "server", "", "connect to the node at this `URL` over HTTPS")
	f.StringVar(&a.remote.TokenFile, "token-file", "", "`file` with the bearer token, for --server")
	f.StringVar(&a.remote.CertFile, "cert", "", "client certificate `file`, for --server")
	f.StringVar(&a.remote.KeyFile, "key", "", "key `file` of the client certificate, for --server")
	f.StringVar(&a.remote.CAFile, "ca", "", "`file` with the CA certificate of the node, for --server (default: the system's)")
	root.MarkFlagsMutuallyExclusive("socket", "server")
	root.MarkFlagsMutuallyExclusive("data-dir", "server")
	root.MarkFlagsMutuallyExclusive("node", "server")
	root.MarkFlagsMutuallyExclusive("node", "socket")

	add := func(title string, cmds ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, c := range cmds {
			c.GroupID = title
			root.AddCommand(c)
		}
	}
	add("Inspect", a.statusCmd(), a.dashboardCmd(), a.alarmCmd(), a.withPairRuns(a.databasesCmd()), a.explainCmd())
	add("Move services", a.failoverCmd(), a.switchoverCmd(), a.failbackCmd(), a.planCmd(), a.drainCmd(), a.undrainCmd(), a.overrideCmd())
	add("Back up and restore", a.backupCmd(), a.restoreCmd(), a.drillCmd())
	add("Set up", a.demoCmd(), a.clusterCmd(), a.checkCmd(), a.serveCmd(), a.doctorCmd(), a.reloadCmd())
	// The first page of the help only names the commands without a group.
	root.AddCommand(a.auditCmd(), a.bgpCmd(), a.completionCmd(), a.gateCmd(), a.linksCmd(), a.redirectCmd(), a.replicationCmd(), a.returnCmd(),
		a.schemaCmd(), a.siteCmd(), a.systemdCmd(), a.versionCmd(), a.zoneCmd())
	commandGroup(root)
	root.SetHelpCommandGroupID("Set up")
	root.CompletionOptions.DisableDefaultCmd = true
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if a.output != "text" && a.output != "json" && (a.output != "html" || cmd.Annotations[printsHTML] == "") {
			return usagef("--output %q: expected text or json%s", a.output, words.Prefix(", or ", cmd.Annotations[printsHTML]))
		}
		return nil
	}
	wrapRunErrors(root)
	a.wrapHelp(root)
	return root
}

// client returns a client for the node that the flags select.
func (a *app) client() (*api.Client, error) {
	if a.remote.URL != "" {
		c, err := api.NewRemoteClient(a.remote)
		if err != nil {
			return nil, usagef("%s", err)
		}
		return c, nil
	}
	if r := a.remote; r.TokenFile != "" || r.CertFile != "" || r.KeyFile != "" || r.CAFile != "" {
		return nil, usagef("--token-file, --cert, --key and --ca need --server")
	}
	if a.socket != "" {
		return api.NewSocketClient(a.socket), nil
	}
	dir, err := a.nodeFolder()
	if err != nil {
		return nil, err
	}
	return api.NewSocketClient(api.SocketPath(dir)), nil
}

// runWithNode returns the RunE of a command that calls the node.
func (a *app) runWithNode(f func(ctx context.Context, c *api.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error { return f(ctx, c, args) })
	}
}

// show returns a function that prints an answer of the node, or returns its error:
//
//	a.show((*page).cluster)(c.Cluster(ctx))
func (a *app) show[T any](text func(*page, T)) func(answer T, err error) error {
	return func(answer T, err error) error {
		if err != nil {
			return err
		}
		return a.printResult(answer, func(p *page) { text(p, answer) })
	}
}

// runWithStatus returns the RunE of a command that only needs the status of the node.
func (a *app) runWithStatus(f func(s api.Status, args []string) error) func(*cobra.Command, []string) error {
	return a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
		s, err := c.Status(ctx)
		if err != nil {
			return err
		}
		return f(s, args)
	})
}

// findNamed returns the element of a list with a name. kind describes the elements in the error.
func findNamed[T any](kind, name string, list []T, nameOf func(T) string) (T, error) {
	for _, one := range list {
		if nameOf(one) == name {
			return one, nil
		}
	}
	var none T
	return none, usagef("there is no %s %s; the configuration has %s", kind, name, strings.Join(words.Each(list, nameOf), ", "))
}

// callNode runs f with a client. If the node is unreachable, the error has a hint.
func (a *app) callNode(ctx context.Context, f func(ctx context.Context, c *api.Client) error) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	defer c.Close()
	if err := a.checkNode(ctx, c); err != nil {
		return err
	}
	return a.explainUnreachable(f(ctx, c))
}

// commandGroup adds subcommands to a command that does nothing else. The error for an unknown
// subcommand suggests a similar name.
func commandGroup(c *cobra.Command, subs ...*cobra.Command) *cobra.Command {
	c.AddCommand(subs...)
	c.Args = cobra.ArbitraryArgs
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		return usagef("unknown command %q for %q%s", args[0], cmd.CommandPath(), suggestCommand(cmd, args[0]))
	}
	return c
}

func suggestCommand(cmd *cobra.Command, word string) string {
	cmd.SuggestionsMinimumDistance = 2 // Levenshtein distance
	if near := cmd.SuggestionsFor(word); len(near) > 0 {
		return fmt.Sprintf(": did you mean %q?", near[0])
	}
	return ""
}

// requireArgs requires one argument for each name. The error lists the missing names.
func requireArgs(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return usagef("expected %s", strings.Join(names[len(args):], " "))
		case len(args) > len(names):
			return usagef("unexpected %q", strings.Join(args[len(names):], " "))
		default:
			return nil
		}
	}
}
