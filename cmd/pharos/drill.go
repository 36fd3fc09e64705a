package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

func (a *app) drillCmd() *cobra.Command {
	var q drill.Request
	var at string
	var asOf asOfFlag
	cmd := &cobra.Command{
		Use:   "drill PLAN",
		Short: "Rehearse a plan on restored copies that can't reach production",
		Long: `Restore the data of a plan on the node of its key drill, start the databases and
the applications in a sandbox, check them there, and remove everything. Nothing
in production changes. Ctrl-C ends only the display; 'pharos plan abort' ends
the drill. Needs the role operate. If PLAN is a group, its plans share one
sandbox, and start in the order of their key after.

Exit codes: 0 passed · 1 failed or canceled · 2 usage error · 3 passed, but
slower than the RTO goal.`,
		Example: `  pharos drill rebuild
  pharos drill rebuild --at "2026-12-17 09:55" --keep 2h
  pharos drill shell rebuild-9e02`,
		Args:              requireArgs("PLAN"),
		ValidArgsFunction: a.completePlans(drilledPlans),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			q.At, err = parseState(cmd, at)
			if err != nil {
				return err
			}
			q.AsOf, err = asOf.time()
			if err != nil {
				return err
			}
			q.Plan = args[0]
			if q.Keep < 0 || q.Keep > drill.MaxKeep {
				return usagef("--keep %s: expected at most %s", api.Duration(q.Keep), api.Duration(drill.MaxKeep))
			}
			return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				run, err := c.StartDrill(ctx, q)
				if err != nil {
					return mayBeApplied(err)
				}
				return a.followDrill(ctx, c, run.ID, false)
			})
		},
	}
	cmd.Flags().StringVar(&at, "at", "", atUsage)
	asOf.add(cmd, asOfUsage)
	durationFlag{value: &q.Keep}.add(cmd, "keep", 0, "keep the sandbox for this `duration` after the result, for 'pharos drill shell'")
	cmd.Flags().StringVarP(&q.Reason, "reason", "r", "", "`reason` for the drill, shown in the report and the audit")
	cmd.AddCommand(a.drillShellCmd())
	return cmd
}

func drilledPlans(all api.Plans) []string {
	return words.Each(all.Schedules, func(s api.DrillStatus) string { return s.Plan })
}

func openDrillIDs(all api.Plans) []string {
	return openRunIDs(api.Plans{Runs: all.Drills})
}

// followDrill prints the steps of a drill as they end, and its result. It also returns when the
// drill is kept, unless it is ending.
func (a *app) followDrill(ctx context.Context, c *api.Client, id string, ending bool) error {
	p := a.page()
	for shown := []plan.StepRecord(nil); ; supervise.Sleep(ctx, 200*time.Millisecond) {
		run, err := findRun(ctx, c, id)
		if ctx.Err() != nil {
			a.errPage().linef("\nThe drill continues. To follow it: pharos plan status %s --watch", id)
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		if a.output != "json" {
			shown = p.newSteps(run, shown)
		}
		if run.Drill.Unreachable {
			return fmt.Errorf("%s, the node of drill %s, is unreachable: it removes the drill when it returns", run.Owner, id)
		}
		if run.State.Final() || run.Kept() && !ending {
			return a.endDrill(run, ending)
		}
	}
}

// findRun returns the record of a single run or a drill.
func findRun(ctx context.Context, c *api.Client, id string) (plan.Run, error) {
	g, err := c.Run(ctx, id)
	if run := g.Single(); run != nil {
		return *run, nil
	}
	return plan.Run{}, cmp.Or(err, fmt.Errorf("%s is a group, expected a drill: see 'pharos plan list'", id))
}

// endDrill prints the result of a drill, and returns its exit code as an error.
func (a *app) endDrill(run plan.Run, ending bool) error {
	err := a.printResult(run, func(p *page) {
		p.drillResult(run)
		p.linef("Report: pharos plan report %s -o html", run.ID)
		p.options(run)
	})
	switch {
	case err != nil, ending:
		return err
	case run.MissedRTO():
		return printedError{exitPartial}
	case !run.Passed():
		return printedError{exitFailed}
	}
	return nil
}

// drillResult prints the result of a drill, if it has any, and all that it does not prove.
func (p *page) drillResult(r plan.Run) {
	switch d := r.Drill; {
	case d.Unreachable:
		p.linef("%s %s is unreachable. It removes the drill when it returns.", p.paint(yellow, "problem:"), r.Owner)
	case r.Passed():
		p.linef("%s %s.", p.paint(green, "Passed."), r.RecoveryText())
		for _, data := range d.Data {
			for _, w := range data.Warnings {
				p.linef("%s %s: %s.", p.paint(yellow, "Warning:"), data.Dataset, w)
			}
		}
		p.linef("Not rehearsed: %s.", strings.Join(d.NotRehearsed, ", "))
	case d.Result == plan.DrillFailed:
		p.linef("%s %s", p.paint(red, "Failed."), words.Sentence(r.Problem))
	case d.Result != "":
		p.linef("%s %s", p.paint(yellow, "Canceled."), words.Sentence(r.Problem))
	}
	if r.Kept() {
		p.linef("The sandbox is kept on %s until %s.", r.Owner, localTime(r.Drill.KeptUntil, time.DateTime))
	}
}

// drill prints the state of a drill.
func (p *page) drill(r plan.Run) {
	p.linef("drill %s of plan %s on %s: %s", r.ID, r.Plan, r.Owner, p.paint(bold, r.DrillResult()))
	p.linef("Started %s by %s%s", localTime(r.Started, time.DateTime), r.Author, words.Prefix(": ", r.Reason))
	for _, s := range r.Steps {
		p.step(s)
	}
	p.drillResult(r)
	p.options(r)
}

// lastDrills lists the last drill of each plan that has any.
func (p *page) lastDrills(all api.Plans) {
	if len(all.Schedules) == 0 {
		return
	}
	t := newTable("", "PLAN", "LAST DRILL", "RESULT", "RECOVERY", "NEXT DRILL")
	for _, s := range all.Schedules {
		last, result, took, next := "never", c("-"), "-", c("not scheduled")
		if r := plan.LastDrill(all.Drills, s.Plan); r != nil {
			last, result = r.ID+", "+ago(time.Now(), r.Drill.Decided), cs(red, "failed")
			if r.Passed() {
				result, took = cs(green, "passed"), words.Lag(r.Drill.Recovery)+plan.GoalText("RTO", r.Drill.Recovery, s.RTO)
			}
		}
		if !s.Overdue.IsZero() {
			next = cs(yellow, "overdue")
		} else if !s.Next.IsZero() {
			next = c(localTime(s.Next, "2006-01-02 15:04"))
		}
		t.add(c(s.Plan), c(last), result, c(took), next)
	}
	p.linef("")
	p.table(t)
	for _, r := range all.Drills {
		if !r.State.Final() {
			p.linef("Drill %s on %s has not ended: pharos plan status %[1]s", r.ID, r.Owner)
		}
	}
}

func (a *app) drillShellCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "shell RUN",
		Short: "Open a shell in the sandbox of a drill",
		Long: `Run it on the node of the drill, as root or as the user of that node. The drill
must not have ended: start it with --keep. Without a terminal, the shell reads
its commands from standard input.`,
		Example:           "  pharos drill shell rebuild-9e02\n  echo 'ls uploads' | pharos drill shell rebuild-9e02",
		Args:              requireArgs("RUN"),
		ValidArgsFunction: a.completePlans(openDrillIDs),
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, args []string) error {
			run, err := findRun(ctx, c, args[0])
			switch {
			case err != nil:
				return err
			case a.output == "json":
				return usagef("-o json is not supported by a shell")
			case run.Drill == nil:
				return fmt.Errorf("%s is a %s, expected a drill: see 'pharos plan list'", run.ID, run.Verb())
			case run.State.Final():
				return fmt.Errorf("drill %s has ended: start another with 'pharos drill %s --keep 2h'", run.ID, run.Plan)
			case run.Drill.Result == "" && run.Drill.Restore == 0: // the node still writes there
				return fmt.Errorf("drill %s has not restored its data yet: see 'pharos plan status %[1]s --watch'", run.ID)
			}
			err = a.shell(ctx, drill.Folder(run))
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
				return fmt.Errorf("%w: run the command on %s, as root or as the user of that node", err, run.Owner)
			}
			return err
		}),
	}
}

func (a *app) shell(ctx context.Context, folder string) error {
	var t sandbox.Terminal
	if fd := int(os.Stdin.Fd()); term.IsTerminal(fd) {
		columns, rows, _ := term.GetSize(fd) // programs assume a size for 0
		t = sandbox.Terminal{Type: cmp.Or(a.getenv("TERM"), "dumb"), Rows: uint16(rows), Columns: uint16(columns)}
		before, err := term.MakeRaw(fd)
		if err != nil {
			return err
		}
		defer func() { _ = term.Restore(fd, before) }()
	}
	return sandbox.Shell(ctx, folder, t, os.Stdin, a.out)
}
