package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) gateCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "gate",
		Short: "List, open and close the gates of the safety rules",
		Long: `A closed gate blocks orders and returns to service, for example during a change
freeze. It never blocks a failover from an endpoint that is down to one that is
up. Needs the role approve.`,
		Example: `  pharos gate list
  pharos gate close change-freeze --reason "end of the quarter"
  pharos gate open change-freeze --reason "the quarter has ended"`,
	}, a.gateListCmd(), a.gateSetCmd("open", true), a.gateSetCmd("close", false))
}

func (a *app) gateSetCmd(verb string, open bool) *cobra.Command {
	return a.orderCmd(&api.OrderRequest{Kind: policy.KindGate, GateOpen: open}, &cobra.Command{
		Use:               verb + " NAME --reason REASON",
		Short:             map[bool]string{true: "Open a gate", false: "Close a gate"}[open],
		Example:           "  pharos gate " + verb + ` change-freeze --reason "INC-7"`,
		Args:              requireArgs("NAME"),
		ValidArgsFunction: a.complete(gates),
	}, nil)
}

func (a *app) gateListCmd() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the gates",
		Example: "  pharos gate list",
		Args:    cobra.NoArgs,
		RunE: a.runWithStatus(func(s api.Status, _ []string) error {
			return a.printResult(s.Decision.Gates, func(p *page) { p.gates(s.Decision.Gates, s.Node.Now) })
		}),
	}
}

func (p *page) gates(all []policy.GateStatus, now time.Time) {
	if len(all) == 0 {
		p.linef("No gates. They are configured in the section safety.")
		return
	}
	t := newTable("", "GATE", "STATE", "")
	for _, g := range all {
		t.add(c(g.Gate), gateState(g), gateOrigin(g, now))
	}
	p.table(t)
}

func gateState(g policy.GateStatus) cell {
	if g.Open {
		return cs(green, "open")
	}
	return cs(yellow, "closed")
}

func gateOrigin(g policy.GateStatus, now time.Time) cell {
	if g.Changed.IsZero() {
		return cs(dim, "as configured")
	}
	return orderOrigin(policy.AuthorText(g.Author, g.Countersigner), g.Reason, g.Changed, time.Time{}, now, false, false)
}
