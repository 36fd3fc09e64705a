package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/testkit"
)

// step is a word of the scripts of nights, and of the prompt.
type step struct {
	word, arguments, help string
	effect                effect
	do                    func(n *night, args []string) error
}

// effect is the effect of a step on the deployment.
type effect int

const (
	harmless effect = iota
	changes         // something that Pharos must cope with: a repair, or planned work
	disturbs        // something that Pharos needs time to detect
)

var steps = slices.Concat(basicSteps, restoreSteps, lockSteps)

var basicSteps = []step{
	{"off", "SITE...", "the sites lose power", disturbs, atSites(func(n *night, s []*site) error { return n.faults.powerOff(s) })},
	{"on", "SITE...", "power returns, and all programs start", changes, atSites(func(n *night, s []*site) error { return n.faults.powerOn(s) })},
	{"cut", "LINK", "dwdm, lease-1 or lease-2 loses all frames", disturbs, atLink((*faults).cutLink)},
	{"lossy", "LINK", "it loses a tenth of them", disturbs, atLink((*faults).loseFrames)},
	{"reconnect", "LINK", "it works again", changes, atLink((*faults).repairLink)},
	{"kill", "SITE PART", "SIGKILL for a node, database, balancer or store", disturbs, atPart(func(f *faults, p part) error { return f.signal(p, syscall.SIGKILL) })},
	{"freeze", "SITE PART", "SIGSTOP", disturbs, atPart(func(f *faults, p part) error { return f.signal(p, syscall.SIGSTOP) })},
	{"fill", "SITE PART", "its disk is full; a balancer can't accept connections", disturbs, atPart((*faults).fill)},
	{"repair", "SITE PART", "it works again", changes, atPart((*faults).repairPart)},
	{"restart", "SITE", "stop its node, and wait until it has started again", disturbs, atSite(func(n *night, s *site) error {
		_, err := run(s.edge, "systemctl restart "+s.nodeUnits())
		n.awaitNodes(s)
		return err
	})},
	{"drop-table", "SITE", "drop the table of orders on the primary there", disturbs, atSite((*night).dropTable)},
	{"delete-orders", "", "delete the first five orders with their files, in another application than the shop", disturbs, func(n *night, _ []string) error { return n.deleteOrders() }},
	{"restore-table", "SITE", "restore it as docs/recovery.md says", changes, atSite((*night).restoreTable)},
	{"lose-backups", "SITE", "delete all backups in the vault there, wait for the alarms, and run their advice", disturbs, atSite((*night).loseBackups)},
	{"new-owner", "SITE", "create a database with a new owner on the primary there", changes, atSite(func(n *night, s *site) error {
		_, err := run(s.database, n.engine.newOwner)
		return err
	})},
	{"grant-owner", "SITE", "give Pharos the privileges of that owner", changes, atSite(func(n *night, s *site) error {
		_, err := run(s.database, n.engine.grantOwner)
		return err
	})},
	{"prepare-compare", "SITE", "create a table of prices on the primary there, and compare the replicas", changes, atSite((*night).prepareComparison)},
	{"change-price", "SITE", "change a price on the replica there", disturbs, atSite((*night).changePrice)},
	{"find-price", "SITE", "a comparison finds that price, and nothing else", harmless, atSite((*night).findPrice)},
	{"run", "SITE COMMAND...", "run a command on the edge host; it must succeed", changes, (*night).runCommand},
	{"try", "SITE COMMAND...", "the same in the background; it may fail", disturbs, (*night).tryCommand},
	{"restore", "SITE", "restore both backups on the database host there, for the judge", harmless, atSite(func(n *night, s *site) error {
		n.restoreBackups(s)
		return nil
	})},
	{"wait", "TIME", "let the operator work", harmless, func(n *night, args []string) error {
		d, err := time.ParseDuration(args[0])
		if err == nil {
			n.wait(d)
		}
		return err
	}},
	{"await", "SITE", "let the operator work until the shop there acknowledges an order", harmless, atSite(func(n *night, s *site) error {
		n.awaitOrder(s.name)
		return nil
	})},
	{"reload-all", "", "reload the configuration on all nodes at once", changes, func(n *night, _ []string) error {
		var all errgroup.Group
		for _, s := range n.sites {
			all.Go(func() error { return n.runCommand([]string{s.name, "pharos reload"}) })
			if s.second != "" {
				all.Go(func() error { return n.runCommand([]string{s.name, "pharos reload --data-dir " + secondFolder}) })
			}
		}
		return all.Wait()
	}},
	{"publish", "", "sign the zone, and let the customer validate the answers of a secondary", changes, (*night).publish},
	{"drill", "SITE", "run the drill on its node there, with an application that tries to reach production", harmless, atSite((*night).drill)},
	{"flawless", "", "no order has failed so far", harmless, func(n *night, _ []string) error { return n.noFailedOrder() }},
}

// parseStep returns the step in a line of a script, and its arguments.
func parseStep(line string) (step, []string, error) {
	words := strings.Fields(line)
	i := slices.IndexFunc(steps, func(s step) bool { return s.word == words[0] })
	if i < 0 {
		return step{}, nil, fmt.Errorf("found %q, expected one of these:\n%s", words[0], stepsHelp())
	}
	s, args := steps[i], words[1:]
	expected := len(strings.Fields(s.arguments))
	if len(args) < expected || len(args) > expected && !strings.HasSuffix(s.arguments, "...") {
		return s, nil, fmt.Errorf("found %q, expected %s %s", line, s.word, s.arguments)
	}
	return s, args, nil
}

// do carries out one line of a script.
func (n *night) do(line string) error {
	s, args, err := parseStep(line)
	if err != nil {
		return err
	}
	if s.effect == harmless {
		return s.do(n, args)
	}
	return n.change(judge.Step{Text: line, Fault: s.effect == disturbs}, func() error { return s.do(n, args) })
}

func stepsHelp() string {
	var b strings.Builder
	for _, s := range steps {
		fmt.Fprintf(&b, "  %-24s %s\n", s.word+" "+s.arguments, s.help)
	}
	return b.String()
}

func atSites(do func(*night, []*site) error) func(*night, []string) error {
	return func(n *night, args []string) error {
		var sites []*site
		for _, name := range args {
			s, err := n.site(name)
			if err != nil {
				return err
			}
			sites = append(sites, s)
		}
		return do(n, sites)
	}
}

func atSite(do func(*night, *site) error) func(*night, []string) error {
	return atSites(func(n *night, sites []*site) error { return do(n, sites[0]) })
}

func atLink(do func(*faults, *lab.Link)) func(*night, []string) error {
	return func(n *night, args []string) error {
		link, err := n.faults.link(args[0])
		if err == nil {
			do(n.faults, link)
		}
		return err
	}
}

func atPart(do func(*faults, part) error) func(*night, []string) error {
	return func(n *night, args []string) error {
		s, err := n.site(args[0])
		if err != nil {
			return err
		}
		p, err := n.part(s, args[1])
		if err != nil {
			return err
		}
		return do(n.faults, p)
	}
}

// runCommand runs planned work to its end, because the judge expects from then on that all parts work.
func (n *night) runCommand(args []string) error {
	c := n.operator.runWithin(testkit.Timeout, args[0], strings.Join(args[1:], " "))
	if c.Exit != 0 {
		return fmt.Errorf("exit code %d: %s%s", c.Exit, c.Stdout, c.Stderr)
	}
	n.t.Logf("%s\n%s%s", c.Text, c.Stderr, c.Stdout)
	return nil
}

// tryCommand starts planned work, which continues during the next failures. The operator follows its error.
func (n *night) tryCommand(args []string) error {
	n.working.Add(1)
	n.work.Go(func() {
		defer n.working.Add(-1)
		c := n.operator.run(args[0], strings.Join(args[1:], " "))
		text := fmt.Sprintf("%s: exit code %d: %s", c.Text, c.Exit, cmp.Or(strings.TrimSpace(c.Stderr), "no error"))
		n.with(func(r *judge.Record) {
			r.Notes, r.Attempts = append(r.Notes, judge.Step{At: c.To, Text: text}), append(r.Attempts, c)
		})
		if c.Failed() {
			n.operator.followError(c, longestChain)
		}
	})
	return nil
}
