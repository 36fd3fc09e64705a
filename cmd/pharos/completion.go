package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (a *app) completionCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "completion {bash|zsh|fish|powershell}",
		Short: "Print the completion script for a shell",
		Example: `  source <(pharos completion bash)
  pharos completion zsh > "${fpath[1]}/_pharos"
  pharos completion fish > ~/.config/fish/completions/pharos.fish`,
		ValidArgs: []string{"bash", "zsh", "fish", "powershell"},
		Args:      cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch root := cmd.Root(); args[0] {
			case "bash":
				return root.GenBashCompletionV2(a.out, true)
			case "zsh":
				return root.GenZshCompletion(a.out)
			case "fish":
				return root.GenFishCompletion(a.out, true)
			default:
				return root.GenPowerShellCompletionWithDesc(a.out)
			}
		},
	}
}

// completeTimeout limits how long shell completion waits for the node.
const completeTimeout = time.Second

// complete completes the first argument with words from the node's status.
func (a *app) complete(candidates func(api.Status) []string) cobra.CompletionFunc {
	return a.completion((*api.Client).Status, candidates, 1)
}

// completeAll completes every argument with words from the node's status.
func (a *app) completeAll(candidates func(api.Status) []string) cobra.CompletionFunc {
	return a.completion((*api.Client).Status, candidates, math.MaxInt)
}

// completePlans completes the first argument with words from the node's plans and runs.
func (a *app) completePlans(candidates func(api.Plans) []string) cobra.CompletionFunc {
	return a.completion((*api.Client).Plans, candidates, 1)
}

// completeFlag completes the value of a flag with words from the node's status.
func (a *app) completeFlag(cmd *cobra.Command, flag string, candidates func(api.Status) []string) {
	if err := cmd.RegisterFlagCompletionFunc(flag, a.completeAll(candidates)); err != nil {
		panic(fmt.Sprintf("completion of --%s: %v", flag, err)) // there is no such flag
	}
}

// completion completes the first arguments with words from an answer of the node. Words that are
// already arguments are left out.
func (a *app) completion[T any](get func(*api.Client, context.Context) (T, error), candidates func(T) []string, arguments int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= arguments {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		node, err := a.client()
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		defer node.Close()
		ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
		defer cancel()
		answer, err := get(node, ctx)
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		left := slices.DeleteFunc(candidates(answer), func(w string) bool { return slices.Contains(args, w) })
		return left, cobra.ShellCompDirectiveNoFileComp
	}
}

func sites(s api.Status) []string {
	return words.Each(s.Decision.Sites, func(site policy.SiteStatus) string { return string(site.Site) })
}

func lostSites(s api.Status) []string {
	lost := slices.DeleteFunc(s.Decision.Sites, func(site policy.SiteStatus) bool { return !site.Lost })
	return words.Each(lost, func(site policy.SiteStatus) string { return string(site.Site) })
}

func metros(s api.Status) []string {
	all := words.Each(s.Decision.Sites, func(site policy.SiteStatus) string { return string(site.Metro) })
	slices.Sort(all)
	return slices.Compact(all)
}

func blockedSites(s api.Status) []string {
	own := slices.DeleteFunc(s.Decision.Blocks, func(b policy.BlockStatus) bool { return string(b.Node) != s.Node.Name })
	return words.Each(own, func(b policy.BlockStatus) string { return string(b.Site) })
}

func planNames(all api.Plans) []string {
	return append(words.Each(all.Plans, func(p plan.Overview) string { return p.Name }), all.Groups()...)
}

func runIDs(all api.Plans) []string {
	groups := words.Each(plan.GroupRuns(all.Runs), func(g plan.GroupRun) string { return g.ID })
	return append(groups, words.Each(slices.Concat(all.Runs, all.Drills), func(r plan.Run) string { return r.ID })...)
}

func openRunIDs(all api.Plans) []string {
	all.Drills = nil
	all.Runs = slices.DeleteFunc(slices.Clone(all.Runs), func(r plan.Run) bool { return r.State.Final() })
	return runIDs(all)
}

func steeredNames(s api.Status) (candidates []string) {
	for _, svc := range s.Decision.Services {
		candidates = append(candidates, words.Each(svc.Names, func(n policy.NameStatus) string { return n.Name })...)
	}
	return candidates
}

func overriddenNames(s api.Status) (candidates []string) {
	for _, o := range s.Decision.Overrides {
		if scope := policy.ParseScope(o.Key); scope.Type == policy.ScopeName {
			candidates = append(candidates, scope.Name)
		}
	}
	return candidates
}

func services(s api.Status) []string {
	return words.Each(s.Decision.Services, func(svc policy.ServiceStatus) string { return string(svc.Service) })
}

func drainable(s api.Status) []string {
	candidates := words.Each(sites(s), func(site string) string { return policy.SiteScope(policy.SiteID(site)).String() })
	for _, n := range s.Decision.Members {
		if s.BGP != nil { // else the status does not show whether any node announces VIPs
			candidates = append(candidates, policy.NodeScope(n.Node).String())
		}
	}
	for _, svc := range s.Decision.Services {
		for _, e := range svc.Endpoints {
			candidates = append(candidates, words.Each(e.Sites, func(site policy.SiteID) string { return policy.EndpointScope(svc.Service, site).String() })...)
		}
	}
	return candidates
}

func drained(s api.Status) []string {
	return words.Each(s.Decision.Drains, func(d policy.DrainStatus) string { return d.Key })
}

func gates(s api.Status) []string {
	return words.Each(s.Decision.Gates, func(g policy.GateStatus) string { return g.Gate })
}

func problemKeys(s api.Status) []string { return s.Summary.AlarmKeys() }

func zoneNames(s api.Status) []string {
	return words.Each(s.Zones, func(z api.Zone) string { return z.Name })
}
