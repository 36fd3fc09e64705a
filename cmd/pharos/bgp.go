package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) bgpCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "bgp",
		Short: "Show the BGP sessions and the state of each VIP",
		Long: `Show the BGP sessions of this node with the core routers, and the VIPs that it
announces. A VIP whose health check fails on this node gets low preference: the
core routers then use the other nodes, if one of them announces it.`,
		Example: `  pharos bgp
  pharos bgp -o json | jq '.peers[] | select(.up | not)'`,
		Args: cobra.NoArgs,
		RunE: a.runWithStatus(func(s api.Status, _ []string) error {
			if s.BGP == nil {
				return errors.New("this node does not announce VIPs: it needs the role bgp, and mode: observe announces none; select another one with --node")
			}
			return a.printResult(s.BGP, func(p *page) { p.bgp(s.BGP, s.Node.Now) })
		}),
	}
}

func (p *page) bgp(s *api.BGPStatus, now time.Time) {
	peers := newTable("", "PEER", "ASN", "STATE", "BFD", "ROUTES", "SOURCE")
	for _, peer := range s.Peers {
		if !peer.Up {
			from := ""
			if peer.Source.IsValid() {
				from = " (from " + peer.Source.String() + ")"
			}
			peers.add(c(peer.Address.String()), cf("%d", peer.ASN), cs(red, "down for "+since(now, peer.Since)+words.Prefix(": ", peer.LastError)+from))
			continue
		}
		peers.add(c(peer.Address.String()), cf("%d", peer.ASN), cs(green, "established for "+since(now, peer.Since)), c(peer.BFD), cf("%d sent", peer.RoutesSent), c(peer.Source.String()))
	}
	p.table(peers)
	for _, peer := range s.Peers {
		if peer.Up && !peer.FlappingSince.IsZero() {
			p.linef("The session with %s has been flapping for %s%s", peer.Address, since(now, peer.FlappingSince), words.Prefix(": ", peer.LastError))
		}
		if peer.BFDError != "" {
			p.linef("No BFD with %s: %s", peer.Address, peer.BFDError)
		}
	}
	p.linef("")
	p.vips("", s.VIPs, now)
}

func (p *page) vips(indent string, list []api.VIPStatus, now time.Time) {
	vips := newTable(indent, "VIP", "SERVICE", "THIS NODE", "OTHER NODES")
	for _, v := range list {
		state := fmt.Sprintf("%s for %s%s", v.State, since(now, v.Since), words.Prefix(": ", v.Reason))
		vips.add(c(v.Address.String()), c(words.Join(v.Services, ", ")), cs(routeStyles[v.State], state), c(otherNodes(v.Others, now)))
	}
	p.table(vips)
}

var routeStyles = map[policy.RouteState]style{policy.RouteAnnounced: green, policy.RouteLowPreference: yellow, policy.RouteWithdrawn: dim}

// vipProblems lists the VIPs that a node does not announce with normal attributes, and counts the others.
func (p *page) vipProblems(s *api.BGPStatus, now time.Time) {
	if s == nil || len(s.VIPs) == 0 {
		return
	}
	p.heading("VIPS")
	var list []api.VIPStatus
	for _, v := range s.VIPs {
		if v.State != policy.RouteAnnounced || slices.ContainsFunc(v.Others, func(o api.VIPOnNode) bool { return o.State != policy.RouteAnnounced || !o.Known(now) }) {
			list = append(list, v)
		}
	}
	const most = 10
	if len(list) > 0 {
		p.vips("  ", list[:min(len(list), most)], now)
	}
	if len(list) > most {
		p.linef("  %d more that a node does not announce. See 'pharos bgp'.", len(list)-most)
	}
	if healthy := len(s.VIPs) - len(list); healthy > 0 {
		p.linef("  %s announced by all nodes", words.Count(healthy, "VIP"))
	}
}

// otherNodes groups nodes by the state of a VIP: "announced by edge-a2, edge-b1; withdrawn by edge-b2".
func otherNodes(nodes []api.VIPOnNode, now time.Time) string {
	words := map[policy.RouteState]string{policy.RouteAnnounced: "announced by ", policy.RouteLowPreference: "low preference on ", policy.RouteWithdrawn: "withdrawn by "}
	byState := map[string][]string{}
	for _, n := range nodes {
		state := words[n.State]
		if !n.Known(now) {
			state = "unknown on "
		}
		byState[state] = append(byState[state], string(n.Node))
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(byState)) {
		slices.Sort(byState[state])
		parts = append(parts, state+strings.Join(byState[state], ", "))
	}
	return strings.Join(parts, "; ")
}
