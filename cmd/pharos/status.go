package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) statusCmd() *cobra.Command {
	var watch, check bool
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "status [SERVICE]",
		Short: "Show whether all services are up, and the problems with their next step",
		Long: `Show active runs, whether all services are up, one problem for each cause with
its next command, and the sites, services and nodes. SERVICE shows its endpoints.
With --watch, the page is updated every second; with -o json, each update is one
JSON document.

--check is a plugin for Nagios, Icinga and similar monitors. Its exit codes:
0 ok · 1 warning · 2 critical · 3 the node does not answer.`,
		Example: `  pharos status
  pharos status shop
  pharos status --watch
  pharos status -o json | jq '.decision.services[].names[] | {name, answer}'`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.complete(services),
		RunE: func(cmd *cobra.Command, args []string) error {
			service := strings.Join(args, "")
			switch {
			case check && (service != "" || a.output != "text"):
				return usagef("--check is for all services, and prints text: leave out SERVICE and --output")
			case check:
				return a.checkStatus(cmd.Context())
			case watch:
				return a.callNode(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.watchStatus(ctx, c, service, every) })
			}
			return a.runWithStatus(func(s api.Status, _ []string) error { return a.printStatus(s, service) })(cmd, args)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh until Ctrl-C")
	cmd.Flags().BoolVar(&check, "check", false, "print one line for each problem, and exit like a monitoring plugin")
	cmd.Flags().BoolVarP(&a.verbose, "verbose", "v", false, "show all reasons and consequences of each problem, and the errors of drivers")
	cmd.MarkFlagsMutuallyExclusive("check", "watch")
	durationFlag{value: &every}.add(cmd, "every", time.Second, "time between two refreshes of --watch")
	return cmd
}

// checkStatus prints the verdict and the problems in the format of the Monitoring Plugins guidelines.
func (a *app) checkStatus(ctx context.Context) error {
	const unknown = 3
	var s summary.Summary
	err := a.callNode(ctx, func(ctx context.Context, c *api.Client) (err error) {
		s, err = c.Summary(ctx)
		return err
	})
	// In that format, performance data follow a bar.
	line := func(text string) { a.page().verbatimf("%s", strings.ReplaceAll(text, "|", "/")) }
	if err != nil {
		line("PHAROS UNKNOWN: " + words.OneLine(err.Error()))
		return printedError{unknown}
	}
	level, title := s.Verdict.Level, s.Verdict.Title
	inDoubt := slices.ContainsFunc(s.Services, summary.Service.Unknown) // the verdict says so
	if len(s.Problems) > 0 && !level.Above(s.Problems[0].Severity) && !inDoubt {
		level, title = s.Problems[0].Severity, checkTitle(s.Problems[0])
	}
	line(fmt.Sprintf("PHAROS %s: %s", strings.ToUpper(string(level)), title))
	for _, p := range s.Problems {
		next := words.Prefix(". ", p.Check) + words.Prefix(" → ", p.Command)
		if p.Ending {
			next = ""
		}
		line(fmt.Sprintf("%s: %s%s", p.Severity, checkTitle(p), next))
	}
	return printedError{map[policy.Severity]int{policy.Warning: 1, policy.Critical: 2}[level]}
}

// checkTitle returns the title of a problem for status --check.
func checkTitle(p summary.Problem) string {
	if p.Ending {
		return p.Title + " (that has ended)"
	}
	return p.Title
}

// watchStatus refreshes the page until ctx ends. If the node does not answer, it shows the error
// and keeps trying, because operators watch the status while nodes restart.
func (a *app) watchStatus(ctx context.Context, c *api.Client, service string, every time.Duration) error {
	if every < 100*time.Millisecond {
		return usagef("--every %s: expected 100ms or more", every)
	}
	tick := time.Tick(every)
	for {
		s, err := c.Status(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.As(err, new(*api.Unreachable)) {
			return err
		}
		if err := a.redrawStatus(s, service, err); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

// redrawStatus replaces the page on the terminal with a new status, or with the error if the node is unreachable.
func (a *app) redrawStatus(s api.Status, service string, unreachable error) error {
	a.clearScreen()
	if unreachable == nil {
		return a.printStatus(s, service)
	}
	return a.printResult(map[string]string{"error": unreachable.Error()}, func(p *page) {
		p.linef("%s %s", p.paint(red, localTime(time.Now(), time.TimeOnly)), safeLines(a.explainUnreachable(unreachable)))
	})
}

// printStatus prints the status of all services, or the names and endpoints of a service.
func (a *app) printStatus(s api.Status, service string) error {
	if service == "" {
		return a.printResult(s, func(p *page) { p.status(s, a.verbose) })
	}
	svc, err := findNamed("service", service, s.Decision.Services, func(svc policy.ServiceStatus) string { return string(svc.Service) })
	if err != nil {
		return err
	}
	return a.printResult(svc, func(p *page) { p.service(svc, s.Node.Now) })
}
