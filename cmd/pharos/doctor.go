package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/doctor"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

type doctorFlags struct {
	config, resolver string
	notify, verbose  bool
	callRebuild      bool
	timeout          time.Duration
}

func (a *app) doctorCmd() *cobra.Command {
	var f doctorFlags
	cmd := &cobra.Command{
		Use:   "doctor [SUBJECT...]",
		Short: "Test the deployment from this host, and name the remedy for each failure",
		Long: `Tests everything that the roles of this node need, before its first start or
beside it. Run it with sudo on each host: it continues as the user of the node.

Subjects: configuration, keys, ports, clocks, delegation, checks, databases,
rebuild, stores, machines, plans, alarms.

Changes nothing, except for a test object in each store, which it deletes again.
Notifies nobody without --notify. Tests that are not possible are listed as
"not tested".

--call-rebuild calls the rebuild script with --check for each member, also the
primary. A wrapper, or a forced command of ssh other than rebuild-only, may take
that for a real rebuild.

Exit codes: 0 no test has failed · 1 a test has failed.`,
		Example: `  sudo pharos doctor
  sudo pharos doctor ports clocks --verbose
  sudo pharos doctor alarms --notify`,
		ValidArgs: doctor.Subjects(),
		RunE:      func(cmd *cobra.Command, args []string) error { return a.doctor(cmd.Context(), f, args) },
	}
	cmd.Flags().StringVarP(&f.config, "config", "c", "", "configuration `file` (default: that of the running node, else "+defaultConfig+")")
	cmd.Flags().StringVar(&f.resolver, "resolver", "", "`address` of the resolver that finds the parent zones (default: from /etc/resolv.conf)")
	cmd.Flags().BoolVar(&f.notify, "notify", false, "send a test notification to each receiver of alarms")
	cmd.Flags().BoolVar(&f.callRebuild, "call-rebuild", false, "call the rebuild script with --check (read the warning above)")
	cmd.Flags().BoolVarP(&f.verbose, "verbose", "v", false, "also list the tests that have passed")
	cmd.Flags().DurationVar(&f.timeout, "timeout", 5*time.Second, "`time` to wait for the answer of a server")
	return cmd
}

func (a *app) doctor(ctx context.Context, f doctorFlags, subjects []string) error {
	if err := a.checkDoctorFlags(f, subjects); err != nil {
		return err
	}
	in := doctor.Input{Subjects: subjects, Timeout: f.timeout, Notify: f.notify, CallRebuild: f.callRebuild}
	in.Resolver = func() (netip.AddrPort, error) { return resolverAddress(f.resolver) }
	settings, err := a.findDoctorNode(ctx, f, &in)
	if in.Node != nil {
		defer in.Node.Close()
	}
	if err == nil {
		in.User, err = doctor.BecomeNodeUser(settings.DataDir, in.Status.Node.PID)
	}
	if err == nil {
		err = a.loadForDoctor(settings, &in)
	}
	if err != nil {
		return err
	}
	report := doctor.Run(ctx, in)
	if ctx.Err() != nil { // the failures would be those of the interruption
		return ctx.Err()
	}
	if err := a.printResult(report, func(p *page) { p.doctor(report, f.verbose) }); err != nil || report.Good {
		return err
	}
	return printedError{exitFailed}
}

func (a *app) checkDoctorFlags(f doctorFlags, subjects []string) (err error) {
	for _, s := range subjects {
		if !slices.Contains(doctor.Subjects(), s) {
			return usagef("found %q, expected %s", s, words.Or(doctor.Subjects()))
		}
	}
	switch {
	case a.remote.URL != "":
		return usagef("the tests start from this host: run the command on the host of the node, without --server")
	case f.timeout <= 0:
		return usagef("--timeout %s: expected a time such as 5s", f.timeout)
	case f.resolver != "":
		_, err = resolverAddress(f.resolver)
	}
	return err
}

// findDoctorNode returns the settings of the node of this host, and connects to it if it is running.
func (a *app) findDoctorNode(ctx context.Context, f doctorFlags, in *doctor.Input) (*config.Settings, error) {
	name := cmp.Or(a.node, a.getenv("PHAROS_NODE"))
	connect := func(c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, 3*f.timeout)
		defer cancel()
		status, err := c.Status(ctx)
		if err == nil && (name == "" || name == status.Node.Name) {
			in.Node, in.Status, name = c, status, status.Node.Name
			return nil
		}
		c.Close()
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return errors.New("the node accepts connections, but does not answer: read its log, and restart it")
		}
		return nil
	}
	if c, err := a.client(); err == nil {
		if err := connect(c); err != nil {
			return nil, err
		}
	}
	path := cmp.Or(f.config, in.Status.Node.Config, defaultConfig)
	if name == "" && path == defaultConfig {
		name = serviceNodeName()
	}
	opt := config.Options{Node: name, DataDir: cmp.Or(in.Status.Node.DataDir, a.dataDir), Starting: true, Getenv: a.getenv}
	settings, _, err := config.Load(path, opt)
	if err == nil && in.Node == nil { // the file can name another data folder
		name = string(settings.Node.Name)
		err = connect(api.NewSocketClient(api.SocketPath(settings.DataDir)))
	}
	return settings, err
}

// serviceNodeName returns the name that the systemd unit gives the node, or "". All hosts have the
// same configuration, so its node.name may be that of another host.
func serviceNodeName() string {
	text, _ := os.ReadFile("/etc/default/pharos") // it is optional
	if m := regexp.MustCompile(`(?m)^PHAROS_NODE=["']?([^"'\s]+)`).FindSubmatch(text); m != nil {
		return string(m[1])
	}
	return ""
}

// loadForDoctor reads the files again, now as the user of the node. Unlike in pharos check, a
// missing file is an error.
func (a *app) loadForDoctor(s *config.Settings, in *doctor.Input) error {
	a.dataDir = s.DataDir
	c := a.load(checkFlags{config: s.Path, node: string(s.Node.Name)})
	if c.settings == nil {
		return fmt.Errorf("the user of the node can't use the configuration:\n%w", c.Errors)
	}
	if _, _, err := config.Load(s.Path, config.Options{Node: string(s.Node.Name), DataDir: s.DataDir, Getenv: a.getenv}); err != nil {
		c.fail(err)
	}
	for _, p := range s.FileProblems(api.CheckFiles(s.API)) {
		if !slices.Contains(c.Errors, p) {
			c.fail(policy.Problems{p})
		}
	}
	in.Settings, in.Zones, in.Errors, in.Warnings = c.settings, c.zones, c.Errors, c.Warnings
	return nil
}

// doctorResults has the results in the order of their importance.
var doctorResults = []struct {
	doctor.Result
	label, remedy string
	style         style
}{
	{doctor.Failed, "failed", "remedy", red},
	{doctor.Warning, "warning", "remedy", yellow},
	{doctor.NotTested, "not tested", "to test", yellow},
	{doctor.OK, "ok", "", green},
}

func (p *page) doctor(r doctor.Report, verbose bool) {
	const indent = len("configuration  ")
	state := "is running"
	if !r.Running {
		state = "is not running"
	}
	p.linef("%s %s\n", p.paint(bold, string(r.Node)), state)
	for _, subject := range doctor.Subjects() {
		found := slices.DeleteFunc(slices.Clone(r.Findings), func(f doctor.Finding) bool { return f.Subject != subject })
		if len(found) > 0 {
			p.linef("%s%s%s", p.paint(bold, subject), safeText(strings.Repeat(" ", indent-len(subject))), p.resultCounts(found))
		}
		for _, result := range doctorResults {
			for _, f := range mergeFindings(found) {
				if f.Result != result.Result || f.Result == doctor.OK && !verbose {
					continue
				}
				text := strings.TrimPrefix(f.Object+": "+f.Text, ": ")
				p.linef("  %s%s%s", p.paint(result.style, result.label), safeText(strings.Repeat(" ", indent-2-len(result.label))), text)
				if f.Remedy != "" {
					p.linef("%s%s", safeText(fmt.Sprintf("    %-*s", indent-4, result.remedy)), f.Remedy)
				}
			}
		}
	}
	p.linef("\n%s", p.resultCounts(r.Findings))
}

// mergeFindings joins the objects of findings that are otherwise equal.
func mergeFindings(found []doctor.Finding) (merged []doctor.Finding) {
	for _, f := range found {
		same := func(o doctor.Finding) bool { return o.Result == f.Result && o.Text == f.Text && o.Remedy == f.Remedy }
		if i := slices.IndexFunc(merged, same); i >= 0 {
			merged[i].Object += words.Prefix(", ", f.Object)
		} else {
			merged = append(merged, f)
		}
	}
	return merged
}

// resultCounts returns a text such as "1 failed, 2 not tested, 7 ok".
func (p *page) resultCounts(found []doctor.Finding) safeText {
	counts := map[doctor.Result]int{}
	for _, f := range found {
		counts[f.Result]++
	}
	var parts []safeText
	for _, r := range doctorResults {
		switch n := counts[r.Result]; {
		case n > 1 && r.Result == doctor.Warning:
			parts = append(parts, p.paint(r.style, words.Count(n, r.label)))
		case n > 0:
			parts = append(parts, p.paint(r.style, fmt.Sprintf("%d %s", n, r.label)))
		}
	}
	return safeText(cmp.Or(words.Join(parts, ", "), "nothing to test for the roles of this node"))
}
