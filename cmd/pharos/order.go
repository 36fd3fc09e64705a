package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// orderCmd makes cmd give an order. The key of the order is the first argument, and flags set other
// fields. check validates the arguments and sets the fields that depend on them; it can be nil.
func (a *app) orderCmd(order *api.OrderRequest, cmd *cobra.Command, check func(args []string) error) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			order.Key = args[0]
		}
		if check != nil {
			if err := check(args); err != nil {
				return err
			}
		}
		return a.giveOrder(cmd.Context(), *order)
	}
	addOrderFlags(cmd, order)
	return cmd
}

// addOrderFlags adds the flags that most orders share.
func addOrderFlags(cmd *cobra.Command, order *api.OrderRequest) {
	cmd.Flags().StringVarP(&order.Reason, "reason", "r", "", "`reason` for the order, shown in the status and the audit")
	cmd.Flags().BoolVarP(&order.DryRun, "dry-run", "n", false, "show the answers before and after, change nothing")
	cmd.Flags().StringArrayVar(&order.BreakGlass, "break-glass", nil, "skip the safety `rule` with this name (role approve; can be repeated)")
	addWait(cmd, order)
}

func addWait(cmd *cobra.Command, order *api.OrderRequest) {
	cmd.Flags().StringVar((*string)(&order.Wait), "wait", string(api.WaitReachable), "wait until these `nodes` have stored the order: local, reachable or all")
	durationFlag{value: (*time.Duration)(&order.WaitFor)}.add(cmd, "wait-for", api.DefaultWaitFor, "maximum time to wait for other nodes")
	_ = cmd.RegisterFlagCompletionFunc("wait", cobra.FixedCompletions(
		[]cobra.Completion{string(api.WaitLocal), string(api.WaitReachable), string(api.WaitAll)}, cobra.ShellCompDirectiveNoFileComp))
}

const untilCleared = "default: no time limit"

// addExpiry adds the flag --for. without describes an order that is given without it.
func addExpiry(cmd *cobra.Command, order *api.OrderRequest, without string) {
	durationFlag{value: (*time.Duration)(&order.For), min: time.Second}.add(cmd, "for", 0, "end the order after this `time`, such as 2h ("+without+")")
}

// checkOrder validates the flags before the order is sent.
func checkOrder(r api.OrderRequest) error {
	terms, err := r.Order("").Terms()
	if err != nil {
		return err
	}
	return checkOrderFlags(r, terms.NeedsReason)
}

// checkOrderFlags validates the reason and the wait.
func checkOrderFlags(r api.OrderRequest, needsReason bool) error {
	switch reason := utf8.RuneCountInString(r.Reason); {
	case reason == 0 && !r.DryRun && needsReason:
		return usagef("an order needs a reason: --reason \"INC-7: disks of city-a\"")
	case reason > api.MaxReason:
		return usagef("--reason: found %d characters, expected %d at most", reason, api.MaxReason)
	case r.WaitFor <= 0 || r.WaitFor > api.Duration(api.MaxWaitFor):
		return usagef("--wait-for %s: expected up to %s", time.Duration(r.WaitFor), api.MaxWaitFor)
	}
	switch r.Wait {
	case api.WaitLocal, api.WaitReachable, api.WaitAll:
		return nil
	}
	return usagef("--wait %q: expected local, reachable or all", r.Wait)
}

// giveOrder sends an order to the node and prints its effect.
func (a *app) giveOrder(ctx context.Context, r api.OrderRequest) error {
	if err := checkOrder(r); err != nil {
		return err
	}
	return a.callNode(ctx, func(ctx context.Context, c *api.Client) error { return a.sendOrder(ctx, c, r) })
}

// sendOrder does the same as giveOrder, for callers that have a client and have checked the order.
func (a *app) sendOrder(ctx context.Context, c *api.Client, r api.OrderRequest) error {
	start := time.Now()
	res, err := c.Order(ctx, r)
	for ; isPending(err); res, err = c.Order(ctx, r) {
		a.errPage().linef("Still copying after %s: see 'pharos replication status'. To skip the copy, interrupt and add --break-glass copy.", words.Duration(time.Since(start)))
	}
	if err != nil {
		if r.DryRun {
			return err
		}
		return mayBeApplied(err)
	}
	if r.DryRun && res.Preview.Metro != "" {
		s, _ := c.Status(ctx) // without it, only this caution is missing
		if caution := summary.OnlyDNS(s.Decision.Services, r.Key, res.Preview.Metro); caution != "" {
			res.Preview.Warnings = append(res.Preview.Warnings, caution)
		}
	}
	if err := a.printResult(res, func(p *page) { p.orderResult(r, res) }); err != nil {
		return err
	}
	if res.DryRun {
		return nil
	}
	return a.concludeOrder(ctx, c, r, res)
}

// concludeOrder waits for the last files of a drained site. Its error is a partialError, because the order is in effect.
func (a *app) concludeOrder(ctx context.Context, c *api.Client, r api.OrderRequest, res api.OrderResult) (err error) {
	scope := policy.ParseScope(r.Key)
	drainsSite := r.Kind == policy.KindDrain && !r.Clear && scope.Type == policy.ScopeSite
	skipsCopy := slices.Contains(r.BreakGlass, policy.RuleCopy)
	collected := false
	var lost []string
	if drainsSite && !skipsCopy { // also with doubts: the other files are needed all the same
		collected, lost, err = a.collectLastFiles(ctx, c, scope.Site)
	}
	doubts := words.Clauses("; ", slices.Concat([]string{res.Partial}, res.Doubts, lost)...)
	switch {
	case err != nil:
		return &partialError{words.Clauses("; ", err.Error(), doubts)}
	case doubts != "":
		return &partialError{doubts}
	case collected:
		a.errPage().linef("All files of %s have reached their next site.", scope.Site)
	}
	return nil
}

// isPending reports whether the node has stopped waiting for a copy that still runs.
func isPending(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Pending
}

func (p *page) orderResult(r api.OrderRequest, res api.OrderResult) {
	if res.DryRun {
		p.lines(summary.Preparations(res.Preview))
	} else {
		p.lines(words.Each(res.Preview.Copies, func(c policy.Copy) string { return fmt.Sprintf("Copied %s.", c) }))
		p.lines(words.Each(res.Preview.Switches, func(s policy.Switch) string { return fmt.Sprintf("Switched %s.", s) }))
	}
	p.preview(res.Preview.Names)
	if res.DryRun || !r.Clear { // otherwise, the result names the order that has ended
		p.lines(summary.SideEffects(res.Preview, r.Clear))
	}
	for _, w := range words.Unique(res.Preview.Warnings) { // an order for several sites can repeat a warning
		p.linef("%s %s", p.paint(yellow, "warning:"), w)
	}
	if summary.LeavesConnections(r.Order(""), res.Preview) {
		p.openConnections()
	}
	p.waiting(res.Preview.Waiting)
	done := summary.Describe(r.Order("")).Done
	switch {
	case res.DryRun:
		p.approval(res.Preview)
		p.linef("%s Nothing was changed.", p.paint(bold, "Dry run."))
	case res.Revision == 0:
		p.linef("Stored, but not served yet: %s by %s.", done, res.Author)
	default:
		p.linef("%s %s by %s in revision %d.", p.paint(green, "Done:"), done, res.Author, res.Revision)
	}
	ofTwoOrders := strings.HasPrefix(r.Key, "conflict/") && !strings.HasPrefix(r.Key, "conflict/set-aside/")
	if r.Kind == policy.KindAck && !r.Clear && !res.DryRun && ofTwoOrders {
		p.linef("The audit has both orders: pharos audit list --kind order")
	}
	p.storedOn(res.Nodes)
}

// openConnections says that a new answer does not move the clients that are connected.
func (p *page) openConnections() {
	p.linef("%s %s.", p.paint(yellow, "note:"), summary.OpenConnections)
}

// approval prints the statements that an operator must confirm before an order, and its role if operate is too low.
func (p *page) approval(preview policy.Preview) {
	for _, statement := range preview.Confirm {
		p.linef("%s %s", p.paint(yellow, "confirm:"), statement)
	}
	if preview.Role > api.Operate {
		p.linef("The order needs the role %s.", preview.Role)
	}
}

// waiting lists endpoints that wait for their return after an order, with the command that returns them at once. Services
// that wait for the same reason are one line.
func (p *page) waiting(list []policy.PreviewWait) {
	for _, w := range summary.Waits(list) {
		p.linef("%s %s. To return at once:", p.paint(yellow, "note:"), w.Text(time.Now()))
		p.linef("  → %s", summary.Describe(w.Order()).Command)
	}
}

// storedOn lists the nodes that have stored an order. It prints nothing for a single node.
func (p *page) storedOn(nodes []api.OrderCopy) {
	if len(nodes) < 2 {
		return
	}
	t := newTable("  ", "NODE", "SITE", "STORED", "REVISION", "")
	copies := 0
	for _, n := range nodes {
		stored, revision := cs(red, "no"), c("")
		switch {
		case n.Stored:
			stored = cs(green, "yes")
			copies++
		case n.Lost:
			stored = cs(dim, "no, site is lost")
		}
		if n.Revision > 0 {
			revision = cf("%d (%s)", n.Revision, shortDigest(n.Digest))
		}
		t.add(c(string(n.Node)), c(string(n.Site)), stored, revision, c(n.Note))
	}
	p.linef("Stored on %d of %s:", copies, words.Count(len(nodes), "node"))
	p.table(t)
}

func shortDigest(digest string) string { return digest[:min(8, len(digest))] }

// maxUnchangedNames limits the list of names whose answer stays the same. Longer lists are only
// counted.
const maxUnchangedNames = 10

// preview prints the answer of each name before and after a change, changed names first.
func (p *page) preview(names []policy.PreviewName) {
	t := newTable("")
	unchanged := 0
	for _, n := range names {
		if n.Changed {
			t.add(cs(bold, n.Name), c(n.Before), cs(yellow, "→"), c(n.After))
		} else {
			unchanged++
		}
	}
	for _, n := range names {
		if !n.Changed && unchanged <= maxUnchangedNames {
			t.add(c(n.Name), c(n.Before), cs(dim, "="), cs(dim, "unchanged"))
		}
	}
	p.table(t)
	if unchanged > maxUnchangedNames {
		p.linef("%s", p.paint(dim, fmt.Sprintf("%s unchanged", words.Count(unchanged, "name"))))
	}
}

// orderOrigin returns the author, age, remaining time and reason of an order. expires is zero if
// the order has no time limit.
func orderOrigin(author, reason string, given, expires, now time.Time, suspended, expired bool) cell {
	s := fmt.Sprintf("by %s %s", author, ago(now, given))
	switch {
	case expired:
		s += ", expired but still in effect"
	case !expires.IsZero():
		s += ", ends in " + words.Duration(expires.Sub(now))
	}
	if suspended {
		s += ", suspended"
	}
	return c(s + words.Prefix(": ", reason))
}
