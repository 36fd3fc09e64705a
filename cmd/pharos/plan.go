package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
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
	f := runFlags{Request: plan.Request{Kind: plan.Switchover}}
	cmd := &cobra.Command{
		Use:   "switchover PLAN --reason REASON",
		Short: "Move the services of a plan to its target without losing data",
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
	f := runFlags{Request: plan.Request{Kind: plan.Failback}}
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
		if all, _ := c.Plans(ctx); len(all.Members(f.Plan)) > 0 { // the next request gets the same error
			return a.startGroup(ctx, c, f)
		}
		if f.dryRun {
			forecast, err := a.completeDryRun(ctx, c, f.Request)
			if err != nil {
				return err
			}
			if err := a.printResult(forecast, func(p *page) { p.forecast(forecast) }); err != nil || len(forecast.Obstacles) == 0 {
				return err
			}
			return printedError{exitFailed}
		}
		run, err := c.StartPlan(ctx, f.Request)
		if err != nil {
			return mayBeApplied(err)
		}
		return a.followRun(ctx, c, run.ID, answering)
	})
}

// usualWait is the time that a step of a healthy run may take, such as for the sessions at a lost site to expire. Until
// then, the offer to abort would suggest a fault.
const usualWait = 25 * time.Second

// reviewTimeout is enough for the takeover of a requested run, and its dry run.
const reviewTimeout = time.Minute

// attendance is true if a command answers the questions of a run.
type attendance bool

const (
	answering attendance = true
	watching  attendance = false // it ends at a question, because its Ctrl-C must not abort the run of another operator
)

// followRun prints the steps of a run as they end, and asks for confirmations.
func (a *app) followRun(ctx context.Context, c *api.Client, id string, role attendance) error {
	p := a.page()
	var shown []plan.StepRecord
	var waiting, offered plan.Run // at the last wait that was shown, and at the last with options
	var printed time.Time         // of that wait
	var evidence string           // of that wait too
	attended := time.Now()        // the run has last waited for anything but its owner
	answers := bufio.NewReader(os.Stdin)
	var unconfirmed bool // at the last reading
	for {
		run, err := findRun(ctx, c, id)
		if ctx.Err() != nil && role == answering && unconfirmed {
			return a.decline(ctx, c, id, nil)
		}
		if ctx.Err() != nil {
			a.errPage().linef("\nThe run continues. To follow it: pharos plan status %s --watch", id)
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		unconfirmed = unanswered(run)
		if a.output != "json" {
			shown = p.newSteps(run, shown)
			s := run.Waiting(time.Now())
			advanced := s != nil && s.Evidence != evidence && time.Since(printed) > usualWait
			if s != nil && (waiting.Step != s.Step || waiting.State != run.State || advanced) {
				waiting, printed, evidence = run, time.Now(), s.Evidence
				p.step(*s)
			}
			unusual := s != nil && (run.State != plan.Running || time.Since(s.Started) > usualWait)
			if unusual && (offered.Step != s.Step || offered.State != run.State) {
				offered = run
				p.options(run)
			}
		}
		if !run.AwaitsOwner() {
			attended = time.Now()
		}
		switch {
		case run.AwaitsOwner() && time.Since(attended) > reviewTimeout:
			return fmt.Errorf("node %s does not continue run %s: see pharos status, or run pharos plan resume %[2]s there", run.Owner, id)
		case run.AwaitsOwner():
		case run.Question != nil && role == watching:
			a.errPage().linef("%s", questionText(*run.Question))
			return stillWaits(id)
		case run.Question != nil:
			p.asked = run.Question.Consequences()
			if err := a.confirm(ctx, c, run, answers); errors.Is(err, errNoAnswer) {
				return a.decline(ctx, c, id, run.Question)
			} else if err != nil {
				return err
			}
			attended = time.Now()
		case run.State == plan.Paused:
			if a.output == "json" {
				return errors.Join(a.printJSON(run), printedError{exitFailed})
			}
			p.linef("%s %s is paused in step %s. Repair the cause, then continue:", run.Verb(), id, run.Step)
			p.options(run)
			return printedError{exitFailed}
		case run.State.Final():
			return a.endRun(run)
		case run.AwaitsReturn():
			if run.Planned() && a.output != "json" && plannedLoss(run) != p.loss {
				p.linef("%s", plannedLoss(run))
			}
			return a.endRun(run)
		}
		supervise.Sleep(ctx, 200*time.Millisecond)
	}
}

func findRun(ctx context.Context, c *api.Client, id string) (plan.Run, error) {
	all, err := c.Plans(ctx)
	if err != nil {
		return plan.Run{}, err
	}
	all.Runs = append(all.Runs, all.Drills...)
	i := slices.IndexFunc(all.Runs, func(r plan.Run) bool { return r.ID == id })
	if i < 0 {
		return plan.Run{}, fmt.Errorf("there is no run %s: see 'pharos plan list'", id)
	}
	return all.Runs[i], nil
}

// endRun prints the result of a run and returns its exit code as an error.
func (a *app) endRun(run plan.Run) error {
	done := run.State == plan.Done || run.Restored()
	err := a.printResult(run, func(p *page) {
		if !done {
			return
		}
		if run.State == plan.Running { // an old site may be down for days
			p.linef("Copies of the data are still missing: %s. The run continues to make them:", run.Problem)
			p.linef("  pharos plan status %s", run.ID)
		} else if run.Problem != "" {
			p.linef("%s", words.Sentence(run.Problem))
		}
		p.linef("%s Report: pharos plan report %s", p.paint(green, "Done."), run.ID)
	})
	switch {
	case err != nil, done:
		return err
	case run.State == plan.Partial, run.State == plan.Running:
		return &partialError{cmp.Or(incompleteSteps(run), run.Problem) + ". Report: pharos plan report " + run.ID}
	}
	return fmt.Errorf("%s %s was %s: %s", run.Verb(), run.ID, run.State, run.Problem)
}

// incompleteSteps describes the steps that were skipped or not completed everywhere.
func incompleteSteps(run plan.Run) string {
	var list []string
	for _, s := range run.Steps {
		if s.Result != "ok" && s.Result != "" {
			list = append(list, fmt.Sprintf("%s %s: %s", s.Step, s.Result, s.Evidence))
		}
	}
	return strings.Join(list, "; ")
}

func (a *app) planListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List all plans and their last runs",
		Example: "  pharos plan list",
		Args:    cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			return show(a, (*page).plans)(c.Plans(ctx))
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
			if g, is := selectGroup(ctx, c, args, lastRun); is && watch {
				return a.followGroup(ctx, c, g.ID, watching)
			} else if is {
				return show(a, (*page).group)(g, nil)
			}
			run, err := selectRun(ctx, c, args)
			if watch && err == nil && run.Drill != nil {
				return a.followDrill(ctx, c, run.ID, false)
			}
			if watch && err == nil {
				return a.followRun(ctx, c, run.ID, watching)
			}
			return show(a, (*page).run)(run, err)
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
			if a.output == "html" {
				return a.printHTMLReport(ctx, c, args)
			}
			if g, is := selectGroup(ctx, c, args, lastRun); is {
				return show(a, (*page).groupReport)(g, nil)
			}
			return show(a, (*page).report)(selectRun(ctx, c, args))
		}),
	}
}

// selectRun returns the run in the arguments, or the last run.
func selectRun(ctx context.Context, c *api.Client, args []string) (plan.Run, error) {
	if len(args) > 0 {
		return findRun(ctx, c, args[0])
	}
	all, err := c.Plans(ctx)
	if last := lastRun(all); last != nil {
		return *last, nil
	}
	return plan.Run{}, cmp.Or(err, errors.New("no plan has been executed yet: see 'pharos plan list'"))
}

// lastRun returns the last run or drill, or nil. A real run that has not ended matters more than a drill.
func lastRun(all api.Plans) (last *plan.Run) {
	if n := len(all.Runs); n > 0 {
		last = &all.Runs[n-1]
	}
	if n := len(all.Drills); n > 0 && (last == nil || last.State.Final() && all.Drills[n-1].Started.After(last.Started)) {
		return &all.Drills[n-1]
	}
	return last
}

// openRun returns the run in the arguments, or the only run that has not ended.
func openRun(ctx context.Context, c *api.Client, args []string) (plan.Run, error) {
	if len(args) > 0 {
		return findRun(ctx, c, args[0])
	}
	all, err := c.Plans(ctx)
	if err != nil {
		return plan.Run{}, err
	}
	switch ids := openRunIDs(all); len(ids) {
	case 0:
		return plan.Run{}, errors.New("all runs have ended: see 'pharos plan list'")
	case 1:
		return findRun(ctx, c, ids[0])
	default:
		return plan.Run{}, usagef("several runs have not ended: add %s", strings.Join(ids, " or "))
	}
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
			if g, is := selectGroup(ctx, c, args, onlyOpenGroup); is {
				return a.resumeGroup(ctx, c, g, skip)
			}
			run, err := openRun(ctx, c, args)
			if err != nil {
				return err
			}
			if run.Question == nil && run.State != plan.Requested || skip {
				command := plan.Command{Run: run.ID, Action: "resume"}
				if skip {
					command.Action = "skip"
				}
				if err := a.command(ctx, c, run, command); err != nil {
					return err
				}
			}
			return a.followRun(ctx, c, run.ID, answering)
		}),
	}
	cmd.Flags().BoolVar(&skip, "skip", false, "continue although the condition is not met")
	cmd.Flags().StringVar(&breakGlass, "break-glass", "", breakGlassApprovals)
	return cmd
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
			if g, is := selectGroup(ctx, c, args, onlyOpenGroup); is {
				return a.abortGroup(ctx, c, g, reason)
			}
			run, err := openRun(ctx, c, args)
			if err != nil {
				return err
			}
			abort := plan.Command{Run: run.ID, Action: "abort", Reason: reason}
			if run.Drill != nil {
				return a.abortDrill(ctx, c, abort)
			}
			if err := a.confirmAbort(ctx, run, bufio.NewReader(os.Stdin)); err != nil {
				return err
			}
			if err := a.command(ctx, c, run, abort); err != nil {
				return err
			}
			err = a.followRun(ctx, c, run.ID, answering)
			if run, found := findRun(ctx, c, run.ID); found == nil && run.State == plan.RolledBack {
				return a.printResult(run, func(p *page) {
					p.linef("The %s was rolled back: %s did not move.", run.Verb(), run.Objects())
				})
			}
			return err
		}),
	}
	cmd.Flags().StringVarP(&reason, "reason", "r", "", "`reason`, shown in the audit")
	return cmd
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

// command sends a command and waits until the owner of the run has read it.
func (a *app) command(ctx context.Context, c *api.Client, run plan.Run, command plan.Command) error {
	if err := c.CommandPlan(ctx, command); err != nil {
		return err
	}
	for {
		now, err := findRun(ctx, c, run.ID)
		if err != nil || now.Command != run.Command || now.State.Final() {
			return err
		}
		supervise.Sleep(ctx, 100*time.Millisecond)
	}
}
