package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/probe/link"
)

func (a *app) linksCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "links [NAME]",
		Short: "Show the round-trip time and packet loss between the sites",
		Long: `Show the links between the sites, as measured by a node at one end. RTT p50 is
the median round-trip time of the last 10 seconds. LOSS is that of the last
minute: "→" from the first site to the second. ERROR is the measurement error.
The state of a link changes no DNS answer and no route.

With NAME, show the results of the last 10 seconds, 1 minute and 10 minutes.`,
		Example: `  pharos links
  pharos links dwdm
  pharos links -o json | jq '.[] | select(.state != "ok") | .name'`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.runWithStatus(func(s api.Status, args []string) error {
			if len(args) == 0 {
				return a.printResult(s.Links, func(p *page) { p.links(s.Links) })
			}
			l, err := findNamed("link", args[0], s.Links, func(l api.LinkStatus) string { return l.Name })
			if err != nil {
				return err
			}
			return a.printResult(l, func(p *page) { p.link(l, s.Node.Now) })
		}),
	}
}

func (p *page) links(all []api.LinkStatus) {
	if len(all) == 0 {
		p.linef("No links are configured.")
		return
	}
	p.linkTable(all, "")
}

// linkSection prints the links that are not ok, and counts the others if there are many.
func (p *page) linkSection(all []api.LinkStatus) {
	const most = 10
	if len(all) == 0 {
		return
	}
	p.heading("LINKS")
	shown := all
	if len(all) > most {
		shown = slices.DeleteFunc(slices.Clone(all), func(l api.LinkStatus) bool { return l.State == link.OK })
		p.linef("  %d of %d ok. See 'pharos links'.", len(all)-len(shown), len(all))
	}
	if len(shown) > 0 {
		p.linkTable(shown[:min(len(shown), most)], "  ")
	}
}

func (p *page) linkTable(all []api.LinkStatus, indent string) {
	t := newTable(indent, "LINK", "BETWEEN", "STATE", "RTT p50", "BUDGET", "LOSS →", "LOSS ←", "ERROR", "PROBLEM")
	for _, l := range all {
		budget := "-"
		if l.Budget.RTT > 0 {
			budget = link.Milliseconds(l.Budget.RTT)
		}
		out, in := losses(l.Last1m)
		t.add(c(l.Name), cf("%s, %s", l.Between[0], l.Between[1]), linkState(l.State), rtt(l.Last10s, l.Last10s.P50), c(budget), out, in, linkError(l), c(linkReason(l)))
	}
	p.table(t)
}

func linkState(s link.State) cell {
	styles := map[link.State]style{link.OK: green, link.Degraded: yellow, link.Down: red, link.Unknown: dim}
	return cs(styles[s], string(s))
}

// rtt returns a round-trip time of a period, or unknown if there was no reply.
func rtt(w link.Window, value time.Duration) cell {
	if w.Replies == 0 {
		return cs(dim, "unknown")
	}
	return c(link.Milliseconds(value))
}

func losses(w link.Window) (out, in cell) {
	known := func(loss float64) cell {
		if w.Replies == 0 && loss == 0 {
			return cs(dim, "unknown")
		}
		return c(link.Percent(loss))
	}
	return known(w.LossOut), known(w.LossIn)
}

func linkError(l api.LinkStatus) cell {
	switch {
	case l.Error == 0:
		return cs(dim, "unknown")
	case l.Unreliable:
		return cs(yellow, "±"+link.Milliseconds(l.Error)+", unreliable")
	case l.Userspace:
		return cs(yellow, "±"+link.Milliseconds(l.Error)+", userspace timestamps")
	}
	return c("±" + link.Milliseconds(l.Error))
}

// linkReason returns the reason for the state. For a link that is down, it names the sites that
// reach both ends: then the link has failed, and not a site.
func linkReason(l api.LinkStatus) string {
	if len(l.UpFrom) > 0 {
		return fmt.Sprintf("%s; %s and %s are up, reachable from %s", l.Reason, l.Between[0], l.Between[1], l.UpFrom[0])
	}
	return l.Reason
}

func (p *page) link(l api.LinkStatus, now time.Time) {
	p.links([]api.LinkStatus{l})
	if l.Node == "" {
		return
	}
	p.linef("\n%s for %s; measured by %s, received %s", l.State, since(now, l.Since), l.Node, ago(now, l.Received))
	t := newTable("", "PERIOD", "RTT p50", "RTT p99", "RTT MAX", "VARIATION", "LOSS →", "LOSS ←")
	for _, w := range []struct {
		period string
		link.Window
	}{{"10s", l.Last10s}, {"1m", l.Last1m}, {"10m", l.Last10m}} {
		out, in := losses(w.Window)
		t.add(c(w.period), rtt(w.Window, w.P50), rtt(w.Window, w.P99), rtt(w.Window, w.Max), rtt(w.Window, w.Jitter), out, in)
	}
	p.table(t)
}
