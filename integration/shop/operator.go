package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

const (
	// reading is the time for which the status must show a command before the operator runs it.
	reading = 3 * time.Second
	// commandTimeout is the time after which the operator stops following a run, which continues.
	commandTimeout = time.Minute
	// longestChain limits the commands that follow from the error of another one.
	longestChain = 3
)

// phone lets the operator find out whether a statement is true, as a call to a site would.
type phone interface {
	hasPower(site string) bool
	acceptsWrites(site string) bool
}

// operator has no knowledge of the failures. It runs the commands that the status or an error
// suggests, literally and once each, and confirms only statements that are true.
type operator struct {
	*witness
	phone phone
	shown map[suggestion]time.Time // the time at which each current suggestion appeared; zero after its use
	// morning is set after the script, which may have a failback of its own.
	morning bool
}

// suggestion is the command of a problem.
type suggestion struct{ key, node, command string }

// act reads the status of the first node that responds, and runs at most one command. It reports
// whether the command may have changed something.
func (o *operator) act() (changed bool) {
	views := o.lastViews()
	if len(views) == 0 {
		return false
	}
	v := slices.MinFunc(views, func(a, b judge.View) int { return strings.Compare(a.Node, b.Node) })
	before := o.shown
	o.shown = map[suggestion]time.Time{}
	var due *suggestion
	for _, p := range o.tasks(v.Summary) {
		s := suggestion{p.Cause, string(p.Node), p.Command}
		if advice := advisedRepair.FindStringSubmatch(p.Headline()); advice != nil {
			s.command = advice[1]
		}
		since, known := before[s]
		if !known {
			since = v.At
		}
		o.shown[s] = since
		if due == nil && p.Command != "" && !since.IsZero() && v.At.Sub(since) >= reading && o.agrees(v, p) {
			due = &s
		}
	}
	if due == nil {
		return false
	}
	o.shown[*due] = time.Time{}
	if strings.HasPrefix(due.command, "REPAIR TABLE ") {
		o.repairTable(due.command)
		o.follow(v.Node, "pharos backup run shopdb", longestChain) // as docs/recovery.md says
		return true
	}
	node := v.Node
	if due.node != "" {
		node = due.node
	}
	if !slices.ContainsFunc(views, func(v judge.View) bool { return v.Node == node }) {
		return false // the operator can't log in there
	}
	o.follow(node, due.command, longestChain)
	return !readOnly.MatchString(due.command)
}

// tasks returns the problems. In the morning, it adds a failback that only the first line of the status suggests:
// with restores, the shop has one production site, so it has no redundancy to lose.
func (o *operator) tasks(s summary.Summary) []summary.Problem {
	if !o.morning || s.Verdict.Cause != "" || !strings.HasPrefix(s.Verdict.Command, "pharos failback ") {
		return s.Problems
	}
	failback := summary.Problem{Code: policy.AlarmNoRedundancy, Cause: "failback", Command: s.Verdict.Command}
	return append(slices.Clone(s.Problems), failback)
}

// advisedRepair matches the statement that a failed dump asks for. A loss of power can crash a
// MyISAM table, and a backup never repairs it.
var advisedRepair = regexp.MustCompile("run (REPAIR TABLE `\\w+`\\.`\\w+`)")

// repairTable runs a statement of advisedRepair on each server that may accept writes. If the
// repair fails, so does the next backup: the alarm stays, and the judge reports it.
func (o *operator) repairTable(statement string) {
	for _, s := range o.sites {
		if !o.phone.acceptsWrites(s.name) {
			continue
		}
		c := judge.Command{From: time.Now(), Node: s.name, Text: "mariadb -e '" + statement + "'"}
		out, err := run(s.database, c.Text)
		c.Stdout = out
		if err != nil {
			c.Exit, c.Stderr = -1, err.Error()
		}
		c.To = time.Now()
		o.with(func(r *judge.Record) { r.Commands = append(r.Commands, c) })
	}
}

// readOnly matches the commands that only show something.
var readOnly = regexp.MustCompile(`--dry-run|^pharos (status|explain|databases( shopdb)?$|links|bgp|check|\w+ status|audit)`)

// agrees reports whether the conditions are met that a problem names for its command.
func (o *operator) agrees(v judge.View, p summary.Problem) bool {
	isOrder := !readOnly.MatchString(p.Command)
	if needsCall(v.Summary, p) || isOrder && p.Code == policy.AlarmQuorumLost { // only if the sites will stay down
		return !slices.ContainsFunc(v.Summary.Sites, func(s summary.Site) bool {
			return s.State == summary.Unreachable && o.phone.hasPower(string(s.Site))
		})
	}
	endsOrder := strings.HasPrefix(p.Command, "pharos undrain ") || strings.HasPrefix(p.Command, "pharos override clear ")
	if endsOrder && p.Severity != policy.Critical { // the steps of the night end these orders
		return false
	}
	if isOrder && p.Code == policy.AlarmNoRedundancy { // a failback, once the data is up to date
		return len(v.Runs) == 0 && !slices.ContainsFunc(v.Summary.Problems, func(p summary.Problem) bool {
			return strings.HasPrefix(p.Cause, "replication/uploads/") || slices.Contains(judge.PlanAlarms, p.Code)
		})
	}
	return true
}

// movesTraffic matches the commands that send traffic to other sites.
var movesTraffic = regexp.MustCompile(`^pharos (failover|failback|redirect|override set) `)

// needsCall reports whether the operator must call the unreachable sites before the command of a problem.
// The verdict omits that condition while a run stands for its problem, but the problem keeps its command.
func needsCall(s summary.Summary, p summary.Problem) bool {
	underRun := slices.ContainsFunc(s.Cards, func(c summary.Card) bool { return c.Run != "" && slices.Contains(c.Covers, p.Cause) })
	noQuorum := slices.ContainsFunc(s.Problems, func(o summary.Problem) bool { return o.Code == policy.AlarmQuorumLost })
	return p.Cause == s.Verdict.Cause && (s.Verdict.Check != "" || underRun && noQuorum && movesTraffic.MatchString(p.Command))
}

// follow runs a suggested command. If it fails, it continues with the commands in the error.
func (o *operator) follow(node, command string, chain int) {
	c := o.run(node, command)
	o.with(func(r *judge.Record) { r.Commands = append(r.Commands, c) })
	if c.Failed() && chain > 1 {
		o.followError(c, chain-1)
	}
}

func (o *operator) followError(c judge.Command, chain int) {
	if advice := c.Advice(); len(advice) > 0 && advice[0] != c.Text {
		o.follow(c.Node, advice[0], chain)
	}
}

// run is runWithin for commandTimeout. It is no failure if a run continues after that time.
func (o *operator) run(node, command string) judge.Command {
	const timedOut = 124
	c := o.runWithin(commandTimeout, node, command)
	if c.Exit == timedOut && strings.Contains(c.Stderr, "The run continues") {
		c.Exit = 0
	}
	return c
}

// runWithin runs a command on the host of a node, and answers its questions. It stops the command after limit.
func (o *operator) runWithin(limit time.Duration, node, command string) judge.Command {
	c := judge.Command{From: time.Now(), Node: node, Text: command}
	s, err := o.site(node)
	if err == nil {
		err = o.converse(s, &c, limit)
	}
	if err != nil {
		c.Exit, c.Stderr = -1, err.Error()
	}
	c.To = time.Now()
	return c
}

func (o *operator) converse(s *site, c *judge.Command, limit time.Duration) error {
	const prompt = "Confirm (yes/no)?"
	cmd := command(context.Background(), s.edge, fmt.Sprintf("timeout %.0f %s", limit.Seconds(), c.Text))
	var stdout strings.Builder
	cmd.Stdout = &stdout
	answers, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	stderr, err := cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	question := ""
	for in := bufio.NewReader(stderr); err == nil; {
		var text string
		text, err = in.ReadString('?')
		c.Stderr, question = c.Stderr+text, question+text
		if strings.HasSuffix(question, prompt) {
			c.Declined, question = !o.confirms(question), ""
			_, _ = io.WriteString(answers, map[bool]string{false: "yes\n", true: "no\n"}[c.Declined])
		}
	}
	_ = cmd.Wait()
	c.Stdout, c.Exit = stdout.String(), cmd.ProcessState.ExitCode()
	return nil
}

var (
	statement = regexp.MustCompile(`(?m)^  \d+\. (.*)$`)
	noWrites  = regexp.MustCompile(`^shopdb at (\S+) accepts no writes`)
)

// confirms reports whether all statements of a question are true. It does not confirm an unknown one.
func (o *operator) confirms(question string) bool {
	return !slices.ContainsFunc(statement.FindAllStringSubmatch(question, -1), func(s []string) bool {
		m := noWrites.FindStringSubmatch(s[1])
		return m == nil || o.phone.acceptsWrites(m[1]) || strings.Contains(s[1], "must be stopped") && o.phone.hasPower(m[1])
	})
}
