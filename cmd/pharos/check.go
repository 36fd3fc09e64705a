package main

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/delegation"
	"github.com/scloudstack/pharos/internal/node"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

type checkFlags struct {
	config     string
	node       string
	diff       bool
	delegation bool
	resolver   string
}

// checked is the result of a check.
type checked struct {
	Config     string              `json:"config"`
	Good       bool                `json:"good"`
	Errors     policy.Problems     `json:"errors"`
	Warnings   policy.Problems     `json:"warnings"`
	Absent     int                 `json:"absent_files,omitempty"` // files that are missing on this host; also among the warnings
	Answers    []ifAllUp           `json:"answers,omitempty"`
	Diff       *api.DiffResult     `json:"diff,omitempty"`
	Delegation []delegation.Report `json:"delegation,omitempty"`

	settings *config.Settings
	zones    []*zones.Zone
}

func (a *app) checkCmd() *cobra.Command {
	var f checkFlags
	cmd := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Check a configuration and its zones, and show their effect",
		Long: `Prints every error with its file, line and column. If the configuration is valid,
prints the answer of each name while all endpoints are up. Changes nothing.

--diff shows how a reload would change the answers of the running node.
--delegation compares the zones' NS and glue records with those of their parents,
and the DS records there with the keys of the zones.

A missing certificate or key file is only a warning, because it may exist on the
node.

Exit codes: 0 valid · 1 errors, a reload that would be rejected, or a delegation
that differs · 3 a parent zone did not answer.`,
		Example: `  pharos check /etc/pharos/pharos.yaml
  pharos check --diff
  pharos check --delegation --resolver 192.0.2.53`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if cmd.Flags().Changed("config") {
					return usagef("expected one configuration, found %s and --config %s", args[0], f.config)
				}
				f.config = args[0]
			}
			a.node = f.node // for --diff
			return a.check(cmd.Context(), f)
		},
	}
	cmd.Flags().StringVarP(&f.config, "config", "c", defaultConfig, "configuration `file`")
	cmd.Flags().StringVar(&f.node, "node", "", "check for the node with this `name` (default: $PHAROS_NODE, node.name, the host name, or any)")
	cmd.Flags().BoolVar(&f.diff, "diff", false, "show the answers of the running node that would change")
	cmd.Flags().BoolVar(&f.delegation, "delegation", false, "compare the zones' NS, glue and DS records with those of their parents")
	cmd.Flags().StringVar(&f.resolver, "resolver", "", "`address` of the resolver that finds the parents (default: from /etc/resolv.conf)")
	return cmd
}

func (a *app) check(ctx context.Context, f checkFlags) error {
	if f.diff && f.node == "" && a.getenv("PHAROS_NODE") == "" {
		_ = a.callNode(ctx, func(ctx context.Context, c *api.Client) error { // a.diff reports an unreachable node
			running, err := c.Summary(ctx)
			f.node = string(running.Node)
			return err
		})
	}
	c := a.load(f)
	if c.Good {
		c.Answers = answersIfAllUp(c.settings.Policy)
		if f.diff {
			if err := a.diff(ctx, c); err != nil {
				return err
			}
		}
		if f.delegation {
			if err := c.delegations(ctx, f.resolver); err != nil {
				return err
			}
		}
	}
	if err := a.printResult(c, func(p *page) { p.checked(c) }); err != nil {
		return err
	}
	return c.verdict()
}

// load reads the configuration and all zones, and checks them together.
func (a *app) load(f checkFlags) *checked {
	c := &checked{Config: f.config, Errors: policy.Problems{}, Warnings: policy.Problems{}}
	opt := config.Options{Node: f.node, DataDir: a.dataDir, AnyNode: true, Getenv: a.getenv}
	settings, warnings, err := config.Load(f.config, opt)
	c.warn(warnings)
	if err != nil {
		c.fail(err)
		c.loadZones(config.Zones(f.config, opt), nil)
		return c
	}
	c.settings = settings
	c.apiFiles()
	c.Errors = append(c.Errors, settings.UnknownProfiles()...)
	c.warn(node.CheckKeysFile(settings))
	c.loadZones(settings.Zones, settings.SteeredNames())
	warnings, err = config.CheckZones(settings, c.zones)
	c.warn(warnings)
	if err != nil {
		c.fail(err)
	}
	c.Good = len(c.Errors) == 0
	return c
}

// apiFiles checks the files that the API needs. A missing file is a warning: it may exist on the
// node.
func (c *checked) apiFiles() {
	c.Absent = c.settings.Absent
	for _, e := range api.CheckFiles(c.settings.API) {
		p := c.settings.FileProblem(e.Key, e.Err)
		if e.Unavailable() {
			c.warn(policy.Problems{p})
			c.Absent++
		} else {
			c.fail(policy.Problems{p})
		}
	}
}

// loadZones reads all zones and collects their errors and warnings. steered maps each zone to its
// steered names.
func (c *checked) loadZones(specs []zones.Spec, steered map[string][]string) {
	for _, spec := range specs {
		z, warnings, err := zones.ParseFile(spec.Name, spec.File, spec.Options(nil))
		c.warn(z.Relevant(warnings, steered[spec.Name]))
		if err != nil {
			c.fail(err)
			continue
		}
		c.zones = append(c.zones, z)
	}
}

func (c *checked) warn(all policy.Problems) { c.Warnings = append(c.Warnings, all...) }

func (c *checked) fail(err error) { c.Errors = append(c.Errors, policy.ProblemsOf(err)...) }

// diff compares the configuration with the running node.
func (a *app) diff(ctx context.Context, c *checked) error {
	path, err := filepath.Abs(c.Config)
	if err != nil {
		return fmt.Errorf("configuration %s: %w", c.Config, err)
	}
	return a.callNode(ctx, func(ctx context.Context, node *api.Client) error {
		d, err := node.Diff(ctx, path)
		c.Diff = &d
		return err
	})
}

// delegations compares the NS and glue records of each zone with those of its parent.
func (c *checked) delegations(ctx context.Context, resolver string) error {
	server, err := resolverAddress(resolver)
	if err != nil {
		return err
	}
	for _, z := range c.zones {
		c.Delegation = append(c.Delegation, delegation.Resolver{Address: server}.Check(ctx, z, c.settings.Zones...))
	}
	return nil
}

func resolverAddress(given string) (netip.AddrPort, error) {
	if given != "" {
		if at, err := netip.ParseAddrPort(given); err == nil {
			return at, nil
		}
		addr, err := netip.ParseAddr(given)
		if err != nil {
			return netip.AddrPort{}, usagef("--resolver %q: expected an address such as 192.0.2.53 or [2001:db8::53]:53", given)
		}
		return netip.AddrPortFrom(addr, 53), nil
	}
	conf, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("no resolver: %w; set one with --resolver", err)
	}
	for _, s := range conf.Servers {
		if addr, err := netip.ParseAddr(s); err == nil {
			return netip.AddrPortFrom(addr, 53), nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("no nameserver in /etc/resolv.conf; set one with --resolver")
}

// verdict returns the error that sets the exit code. The result has been printed.
func (c *checked) verdict() error {
	if !c.Good || c.Diff != nil && len(c.Diff.Refused) > 0 {
		return printedError{exitFailed}
	}
	var unanswered []string
	for _, d := range c.Delegation {
		if len(d.Findings) > 0 {
			return printedError{exitFailed}
		}
		if d.Error != "" {
			unanswered = append(unanswered, d.Zone)
		}
	}
	if len(unanswered) > 0 {
		return &partialError{"no answer from the parent zone of " + strings.Join(unanswered, ", ")}
	}
	return nil
}

// ifAllUp is the answer of a name for a group of clients while all endpoints are up.
type ifAllUp struct {
	Name    string           `json:"name"`
	Service policy.ServiceID `json:"service"`
	Group   policy.SiteID    `json:"group,omitempty"` // clients near this site; empty for all others
	Answer  string           `json:"answer"`
	TTL     api.Duration     `json:"ttl"`
}
