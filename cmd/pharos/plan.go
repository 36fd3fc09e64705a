package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) planCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "plan",
		Short: "Show disaster-recovery plans, and continue or cancel their runs",
		Long: `A plan moves services with their databases and datasets to another site. To
execute it, run 'pharos switchover', 'pharos failover' or 'pharos failback'.
The run of a group has a run for each plan. The commands accept both.`,
		Example: `  pharos plan list
  pharos plan status to-remote-7f3a
  pharos plan resume to-remote-7f3a`,
	}, a.planListCmd(), a.planStatusCmd(), a.planReportCmd(), a.planVerifyCmd(), a.planResumeCmd(), a.planAbortCmd())
}

// runFlags are the flags of commands that start a run.
type runFlags struct {
	plan.Request
	dryRun     bool
	breakGlass []string
}

func (f *runFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.Reason, "reason", "r", "", "`reason` for the run, shown in the status, the report and the audit")
	cmd.Flags().BoolVarP(&f.dryRun, "dry-run", "n", false, "check all conditions, change nothing")
}

const longPlan = `PLAN can be a group: all its plans then move, after one confirmation. In a plan
with approvals, the run starts when enough operators have confirmed it with
'pharos plan resume'.

` + longRun

const longRun = `The run is executed by a node with the role plan at the new site: Ctrl-C ends
only the display, but until a failover or a restore is confirmed, it means no.
Needs the role approve.

Exit codes: 0 the services work at the new site; missing copies raise an alarm ·
1 failed, rejected, rolled back or not approved yet · 2 usage error · 3 moved,
but some answers differ, verify was skipped, applications or copies at the
source may still write, or a planned run has lost data or can't tell.`

func (a *app) switchoverCmd() *cobra.Command {
	f := runFlags{Kind: plan.Switchover}
	cmd := &cobra.Command{
		Use:   "switchover PLAN --reason REASON",
		Short: "Move the services of a plan to its target, once that has all changes",
		Long: `Block writes at the source, wait until the target has all data, promote its
databases, and answer DNS with it. If that takes too long, everything is rolled
back.

` + longPlan,
		Example: `  pharos switchover to-remote --dry-run
  pharos switchover to-remote --reason "CHG-204: power maintenance"`,
		Args:              requireArgs("PLAN"),
		ValidArgsFunction: a.completePlans(planNames),
		RunE:              func(cmd *cobra.Command, args []string) error { return a.runPlan(cmd.Context(), args[0], f) },
	}
	f.add(cmd)
	cmd.Flags().StringArrayVar(&f.breakGlass, "break-glass", nil, breakGlassApprovals)
	return cmd
}

const (
	breakGlassApprovals = "skip the safety `rule` approvals: decide without other operators (role admin)"
	breakGlassRules     = "skip a safety `rule`: data-loss accepts a large or unknown loss, approvals decides without other operators (role admin)"
)

func (a *app) failbackCmd() *cobra.Command {
	f := runFlags{Kind: plan.Failback}
	cmd := &cobra.Command{
		Use:   "failback PLAN --reason REASON",
		Short: "Return the services of a plan to their first site",
		Long: `Do the same as 'pharos switchover' in the other direction. The new site is the
first one of the plan whose databases are replicas in sync.

With --unplanned, the site that the services leave is not needed. Use it if that
site is lost, or if the services do not work there after a switchover.

` + longPlan,
		Example: `  pharos failback to-remote --dry-run
  pharos failback to-remote --reason "CHG-204: maintenance is finished"`,
		Args:              requireArgs("PLAN"),
		ValidArgsFunction: a.completePlans(planNames),
		RunE:              func(cmd *cobra.Command, args []string) error { return a.runPlan(cmd.Context(), args[0], f) },
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&f.Unplanned, "unplanned", false, "the current site is lost or does not work: accept the stated data loss")
	cmd.Flags().StringArrayVar(&f.breakGlass, "break-glass", nil, breakGlassRules)
	return cmd
}

// runPlan is startRun for a plan.
func (a *app) runPlan(ctx context.Context, name string, f runFlags) error {
	f.Plan = name
	return a.startRun(ctx, f)
}

// startRun starts a run and shows its progress.
func (a *app) startRun(ctx context.Context, f runFlags) error {
	for _, rule := range f.breakGlass {
		switch {
		case rule == policy.RuleApprovals:
			f.SkipApprovals = true
		case rule == "data-loss" && f.Kind != plan.Switchover:
			f.DataLoss = true
		case f.Kind == plan.Switchover:
			return usagef("--break-glass %s: expected approvals", rule)
		default:
			return usagef("--break-glass %s: expected data-loss or approvals", rule)
		}
	}
	if f.Reason == "" && !f.dryRun {
		return usagef("a run needs a reason: --reason \"CHG-204: power maintenance\"")
	}
	return a.callNode(ctx, func(ctx context.Context, c *api.Client) error {
		if f.dryRun {
			return a.printDryRun(ctx, c, f.Request)
		}
		g, err := c.StartPlan(ctx, f.Request)
		if err != nil {
			return mayBeApplied(err)
		}
		return a.followRun(ctx, c, g.ID, answering)
	})
}

// printDryRun prints the dry run of a request, and returns its exit code as an error.
func (a *app) printDryRun(ctx context.Context, c *api.Client, q plan.Request) error {
	g, err := c.DryRunPlan(ctx, q)
	for i, f := range g.Plans {
		if err == nil && f.LeftOut == "" {
			g.Plans[i], err = a.awaitComparison(ctx, c, f)
		}
	}
	if err != nil {
		return err
	}
	if f := g.Single(); f != nil {
		err = a.show((*page).forecast)(*f, nil)
	} else {
		err = a.show((*page).groupForecast)(g, nil)
	}
	if err != nil || len(g.Obstacles()) == 0 {
		return err
	}
	return printedError{exitFailed}
}

func (a *app) planListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List all plans and their last runs",
		Example: "  pharos plan list",
		Args:    cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			return a.show((*page).plans)(c.Plans(ctx))
		}),
	}
}

func (a *app) planStatusCmd() *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use: "status [RUN]", Short: "Show the steps of a run (default: the last one), and the commands that change it",
		Example:           "  pharos plan status\n  pharos plan status to-remote-7f3a --watch",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completePlans(runIDs),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			g, err := selectRun(ctx, c, args, lastRunID)
			switch {
			case err != nil:
				return err
			case !watch:
				return a.printRuns(g, (*page).run, (*page).group)
			case g.Kind == plan.Drill:
				return a.followDrill(ctx, c, g.ID, false)
			}
			return a.followRun(ctx, c, g.ID, watching)
		}),
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "follow the run until it ends, pauses or asks")
	return cmd
}

func (a *app) planReportCmd() *cobra.Command {
	return &cobra.Command{
		Use: "report [RUN]", Short: "Print the report of a run (default: the last one): evidence, outage and data loss",
		Long: `-o html prints one page for a browser or a printer, which contains the signed
entries. 'pharos plan verify' checks it.`,
		Example:           "  pharos plan report to-remote-7f3a\n  pharos plan report to-remote-7f3a -o html > to-remote-7f3a.html",
		Annotations:       map[string]string{printsHTML: "html"},
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completePlans(runIDs),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			g, err := selectRun(ctx, c, args, lastRunID)
			switch {
			case err != nil:
				return err
			case a.output == "html":
				return a.printHTMLReport(ctx, c, g.ID)
			}
			return a.printRuns(g, (*page).report, (*page).groupReport)
		}),
	}
}

// printRuns prints a single run or the runs of a group, each with its own page.
func (a *app) printRuns(g plan.GroupRun, single func(*page, plan.Run), group func(*page, plan.GroupRun)) error {
	if run := g.Single(); run != nil {
		return a.show(single)(*run, nil)
	}
	return a.show(group)(g, nil)
}

// selectRun returns the run in the arguments. Without arguments, it returns the run whose ID defaultID selects.
func selectRun(ctx context.Context, c *api.Client, args []string, defaultID func(api.Plans) (string, error)) (plan.GroupRun, error) {
	if len(args) > 0 {
		return c.Run(ctx, args[0])
	}
	all, err := c.Plans(ctx)
	if err != nil {
		return plan.GroupRun{}, err
	}
	id, err := defaultID(all)
	if err != nil {
		return plan.GroupRun{}, err
	}
	return all.Run(id)
}

// lastRunID returns the ID of the last run, group or drill. A real run that has not ended matters more than a drill.
func lastRunID(all api.Plans) (string, error) {
	var last *plan.Run
	if runs := plan.WithoutDuplicates(all.Runs); len(runs) > 0 {
		last = &runs[len(runs)-1]
	}
	if n := len(all.Drills); n > 0 && (last == nil || last.State.Final() && all.Drills[n-1].Started.After(last.Started)) {
		return all.Drills[n-1].ID, nil
	}
	switch {
	case last == nil:
		return "", errors.New("no plan has been executed yet: see 'pharos plan list'")
	case last.Group != nil:
		return last.Group.ID, nil
	}
	return last.ID, nil
}

// openRunID returns the ID of the only run or group that has not ended.
func openRunID(all api.Plans) (string, error) {
	ids := openRunIDs(all)
	if len(ids) == 0 {
		return "", errors.New("all runs have ended: see 'pharos plan list'")
	}
	first, err := all.Run(ids[0]) // the IDs of groups come first
	besideFirst := func(r plan.Run) bool {
		return !r.State.Final() && !slices.ContainsFunc(first.Runs, func(o plan.Run) bool { return o.ID == r.ID })
	}
	if slices.ContainsFunc(all.Runs, besideFirst) {
		return "", usagef("several runs have not ended: add %s", strings.Join(ids, " or "))
	}
	return first.ID, err
}

func (a *app) planResumeCmd() *cobra.Command {
	var skip bool
	var breakGlass string
	cmd := &cobra.Command{
		Use: "resume [RUN]", Short: "Continue a paused run, or answer its question",
		Long: `Check the condition of the current step again, and continue. --skip continues
without it: only the steps start and verify can be skipped. RUN is needed only if
several runs have not ended. In a plan with approvals, each operator confirms
the question with this command.

If no node at the new site can continue the run, the node of this command does.`,
		Example:           "  pharos plan resume\n  pharos plan resume to-remote-7f3a --skip",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completePlans(openRunIDs),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			a.decidesAlone = breakGlass == policy.RuleApprovals
			if breakGlass != "" && !a.decidesAlone {
				return usagef("--break-glass %s: expected approvals", breakGlass)
			}
			g, err := selectRun(ctx, c, args, openRunID)
			if err != nil {
				return err
			}
			switch {
			case skip && g.Single() == nil:
				return usagef("--skip needs the run of one plan: see pharos plan status %s", g.ID)
			case skip:
				_, err = changeRuns(ctx, c, g, plan.GroupCommand{Action: "skip"})
			case needsResume(g):
				_, err = changeRuns(ctx, c, g, plan.GroupCommand{Action: "resume"})
			}
			if err != nil {
				return err
			}
			return a.followRun(ctx, c, g.ID, answering)
		}),
	}
	cmd.Flags().BoolVar(&skip, "skip", false, "continue although the condition is not met")
	cmd.Flags().StringVar(&breakGlass, "break-glass", "", breakGlassApprovals)
	return cmd
}

// needsResume reports whether plan resume must send a command before it follows runs and answers their questions.
// The node rejects it with a reason if there is nothing to continue.
func needsResume(g plan.GroupRun) bool {
	if run := g.Single(); run != nil { // also if it is not paused: its owner may be lost
		return run.Question == nil && run.State != plan.Requested
	}
	return g.State == plan.Paused || g.State.Final()
}

func (a *app) planAbortCmd() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use: "abort [RUN]", Short: "Cancel a run and restore the state before it",
		Long: `Accept writes at the source again, and undo the other steps. Once the promotion
at the target has started, a run can't be canceled: return with
'pharos failback', or within a pair with 'pharos databases switchover'.

In the last step, protect, the services stay at the target. The command then
asks whether to end the run without the copies that are still missing.`,
		Example:           "  pharos plan abort\n  pharos plan abort to-remote-7f3a",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completePlans(openRunIDs),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			g, err := selectRun(ctx, c, args, openRunID)
			if err != nil {
				return err
			}
			return a.abortRuns(ctx, c, g, plan.GroupCommand{Action: "abort", Reason: reason})
		}),
	}
	cmd.Flags().StringVarP(&reason, "reason", "r", "", "`reason`, shown in the audit")
	return cmd
}

// abortRuns rolls back the runs that have not begun their promotion, and follows all.
func (a *app) abortRuns(ctx context.Context, c *api.Client, g plan.GroupRun, abort plan.GroupCommand) error {
	if g.Kind == plan.Drill {
		if _, err := c.CommandRuns(ctx, g.ID, abort); err != nil {
			return err
		}
		return a.followDrill(ctx, c, g.ID, true)
	}
	if run := g.Single(); run != nil { // a group leaves its runs in the last step alone
		if err := a.confirmAbort(ctx, *run, bufio.NewReader(os.Stdin)); err != nil {
			return err
		}
	}
	if _, err := changeRuns(ctx, c, g, abort); err != nil {
		return err
	}
	followed := a.followRun(ctx, c, g.ID, answering)
	g, err := c.Run(ctx, g.ID)
	undone := g.State == plan.RolledBack || g.State == plan.Rejected
	if err != nil || !undone {
		return followed
	}
	if a.output != "json" {
		a.page().linef("The %s was rolled back: %s did not move.", g.Verb(), g.Objects())
	}
	return nil
}

// confirmAbort returns an error unless an abort is a rollback, or the operator gives up the copies.
// A run can reach its last step while the operator pastes the command for a rollback.
func (a *app) confirmAbort(ctx context.Context, run plan.Run, answers *bufio.Reader) error {
	if run.AbortCaution() == nil {
		return nil
	}
	a.errPage().lines(run.AbortCaution())
	if yes, _ := a.ask(ctx, answers, run.ID, false); !yes { // no answer means no
		return fmt.Errorf("not confirmed, so run %s continues: see pharos plan status %[1]s", run.ID)
	}
	return nil
}
