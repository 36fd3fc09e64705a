package main

import (
	"cmp"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) overrideCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "override",
		Short: "Set the answer of a name, a service or all services by hand",
		Long: `An override sets the answer by hand: to a site, whose endpoints are still chosen
by their health, or to fixed addresses. It is saved before it is acknowledged,
survives restarts, and lasts until it is cleared or its time limit (--for) ends.
The most specific override wins: name, then service, then all.

A name without a service can be overridden too, if its zone file has A or AAAA
records for it. That needs the role approve, and --all does not include it.`,
		Example: `  pharos override set www.shop.example --site city-b --reason "INC-7: disks" --dry-run
  pharos override list
  pharos override clear www.shop.example`,
	}, a.overrideSetCmd(), a.overrideListCmd(), a.overrideClearCmd())
}

// scopeFlags select the names that an override applies to, if it is not a single name.
type scopeFlags struct {
	service string
	all     bool
}

func (f *scopeFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.service, "service", "", "all names of this `service`")
	cmd.Flags().BoolVar(&f.all, "all", false, "all names of all services")
	cmd.MarkFlagsMutuallyExclusive("service", "all")
}

// key returns the key of the override and the remaining arguments. The first argument is the name,
// unless a flag selects a service or all services.
func (f *scopeFlags) key(args []string) (key string, rest []string, err error) {
	switch {
	case f.all:
		return policy.AllServices, args, nil
	case f.service != "":
		return policy.ServiceScope(policy.ServiceID(f.service)).String(), args, nil
	case len(args) == 0:
		return "", nil, usagef("expected a NAME, --service SERVICE or --all")
	default:
		if _, err := netip.ParseAddr(args[0]); err == nil {
			return "", nil, usagef("%s is an address: expected a NAME before it, --service SERVICE or --all", args[0])
		}
		return policy.NameScope(api.Canonical(args[0])).String(), args[1:], nil
	}
}

func (a *app) overrideSetCmd() *cobra.Command {
	var answer api.OverrideBody
	order := api.OrderRequest{Kind: policy.KindOverride, Override: &answer}
	var scope scopeFlags
	cmd := a.orderCmd(&order, &cobra.Command{
		Use:   "set {NAME | --service SERVICE | --all} {ADDR... | --site SITE} --reason REASON",
		Short: "Set an override and show the answers before and after",
		Example: `  pharos override set www.shop.example --site city-b --reason "INC-7: disks of city-a" --for 2h
  pharos override set www.shop.example 203.0.113.20 2001:db8:b::20 --reason "INC-7" --ttl 5s
  pharos override set vpn.shop.example 192.0.2.9 --reason "INC-7: spare gateway"
  pharos override set --service shop --site city-b --reason "patch day" --dry-run`,
		ValidArgsFunction: a.complete(steeredNames),
	}, func(args []string) (err error) {
		order.Key, args, err = scope.key(args)
		if err != nil {
			return err
		}
		for _, word := range args {
			addr, err := netip.ParseAddr(word)
			if err != nil {
				return usagef("%q is not an IP address", word)
			}
			answer.Addresses = append(answer.Addresses, addr)
		}
		if (answer.Site == "") == (len(answer.Addresses) == 0) {
			return usagef("expected either addresses or --site SITE")
		}
		return nil
	})
	addExpiry(cmd, &order, untilCleared)
	scope.add(cmd)
	cmd.Flags().StringVar((*string)(&answer.Site), "site", "", "answer with the healthy endpoints of this `site`")
	durationFlag{value: (*time.Duration)(&answer.TTL), min: time.Second, wholeSeconds: true}.add(cmd, "ttl", 0, "TTL of the answer (default: the service's, or else 10s)")
	cmd.Flags().BoolVar(&answer.KeepOther, "keep-other", false, "override only IPv4 or IPv6, whichever is given, instead of answering NODATA for the other")
	cmd.Flags().BoolVar(&answer.Unlisted, "unlisted", false, "accept addresses that are not endpoints of the service")
	return cmd
}

func (a *app) overrideClearCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindOverride, Clear: true}
	var scope scopeFlags
	cmd := a.orderCmd(&order, &cobra.Command{
		Use:   "clear {NAME | --service SERVICE | --all}",
		Short: "Clear an override and show the answers before and after",
		Example: `  pharos override clear www.shop.example --dry-run
  pharos override clear --service shop --reason "INC-7 is resolved"`,
		ValidArgsFunction: a.complete(overriddenNames),
	}, func(args []string) (err error) {
		order.Key, args, err = scope.key(args)
		if len(args) > 0 {
			return usagef("unexpected %q: expected one NAME", strings.Join(args, " "))
		}
		return err
	})
	scope.add(cmd)
	return cmd
}

func (a *app) overrideListCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the overrides and the names that follow each",
		Example: `  pharos override list
  pharos override list -o json`,
		Args: cobra.NoArgs,
		RunE: a.runWithStatus(func(s api.Status, _ []string) error {
			return a.printResult(s.Decision.Overrides, func(p *page) { p.overrides(s.Decision.Overrides, s.Node.Now) })
		}),
	}
}

func (p *page) overrides(all []policy.OverrideStatus, now time.Time) {
	if len(all) == 0 {
		p.linef("No overrides.")
		return
	}
	for i, o := range all {
		if i > 0 {
			p.linef("")
		}
		p.linef("%s  %s", p.paint(bold, o.Key), o.Override.Text())
		p.linef("  %s", orderOrigin(policy.AuthorText(o.Author, o.Countersigner), o.Reason, o.Given, o.Expires, now, o.Suspended, o.Expired).text)
		p.linef("  names: %s", cmp.Or(strings.Join(o.Names, " "), "none at the moment"))
		if len(o.Exceptions) > 0 {
			p.linef("  %s", strings.Join(o.Exceptions, "; "))
		}
	}
}
