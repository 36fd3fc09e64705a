package machines

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/plan"
)

// planGroups is a cluster with the sites city and remote, whose plans have no machines. Each has a service of its
// name, which is healthy at a site while the file www/SITE/NAME exists.
type planGroups struct {
	*cluster
	web          uint16
	city, remote *node

	services, plans, datasets string
	after                     map[string][]string
}

func newPlanGroups(t *testing.T) *planGroups {
	g := &planGroups{cluster: newCluster(t), web: testkit.FreePort(t), after: map[string][]string{}}
	g.city, g.remote = g.add("city", "city", nil), g.add("remote", "remote", nil)
	for _, n := range g.nodes {
		www := filepath.Join(g.dir, "www", n.Name)
		must(t, os.MkdirAll(www, 0o755))
		l, err := net.Listen("tcp", fmt.Sprintf("%s:%d", n.address, g.web))
		must(g.t, err)
		server := &http.Server{Handler: http.StripPrefix("/uploads", http.FileServer(http.Dir(www)))}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
	}
	return g
}

// addPlan adds a plan with its service. keys are more keys of the plan, each after a comma.
func (g *planGroups) addPlan(name, group, keys string, after ...string) {
	g.after[name] = after
	g.services += fmt.Sprintf(`  %s: {names: [%[1]s.shop.example], ttl: 1s, ttl_floor: 1s, endpoints: [{site: city, address: %s}, {site: remote, address: %s}],
    check: {http: {url: "http://{address}:%d/uploads/%[1]s"}, interval: 2s, timeout: 400ms}}
`, name, g.city.address, g.remote.address, g.web)
	if len(after) > 0 {
		keys += ", after: [" + strings.Join(after, ", ") + "]"
	}
	g.plans += fmt.Sprintf("  %s: {from: [city], to: remote, services: [%[1]s], group: %s%s}\n", name, group, keys)
	g.serve(name, "city")
}

func (g *planGroups) serve(name, site string) {
	must(g.t, os.WriteFile(filepath.Join(g.dir, "www", site, name), nil, 0o644))
}

func (g *planGroups) startAll() {
	g.start("sites: {city: {metro: city}, remote: {metro: far, role: standby}}\nservices:\n" + g.services + g.datasets + "plans:\n" + g.plans)
}

// ready waits until a dry run finds no obstacle.
func (g *planGroups) ready(kind, group string) {
	g.t.Helper()
	testkit.Eventually(g.t, func() error { _, err := g.remote.Run(kind, group, "--dry-run"); return err })
}

// expect runs a command with one line of input. It checks the exit code and parts of the output, which it returns.
func (g *planGroups) expect(code int, input, command string, parts ...string) string {
	g.t.Helper()
	out, err := g.remote.RunWith(strings.NewReader(input+"\n"), strings.Fields(command)...)
	g.t.Logf("$ pharos %s\n%.6000s", command, out)
	if exit, _ := errors.AsType[*exec.ExitError](err); (err == nil) != (code == 0) || exit != nil && exit.ExitCode() != code {
		g.t.Fatalf("found %v, expected the exit code %d", err, code)
	}
	for _, part := range parts {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), part) {
			g.t.Fatalf("expected %q", part)
		}
	}
	return out
}

// move moves a group with one confirmation, and checks the order of its runs.
func (g *planGroups) move(kind, group string, parts ...string) (run plan.GroupRun) {
	g.t.Helper()
	if out := g.expect(0, "yes", kind+" "+group+" --reason CHG-1", parts...); strings.Count(out, "Confirm (yes/no)?") != 1 {
		g.t.Fatal("expected one confirmation")
	}
	out, err := g.remote.Run("plan", "report", group, "-o", "json")
	must(g.t, errors.Join(err, json.Unmarshal([]byte(out), &run)))
	step := func(name string, s plan.Step) plan.StepRecord {
		steps := run.Runs[slices.IndexFunc(run.Runs, func(r plan.Run) bool { return r.Plan == name })].Steps
		return steps[slices.IndexFunc(steps, func(r plan.StepRecord) bool { return r.Step == s })]
	}
	for _, r := range run.Runs {
		for _, earlier := range g.after[r.Plan] {
			if step(r.Plan, plan.StepStart).Ended.Before(step(earlier, plan.StepVerify).Ended) {
				g.t.Errorf("%s has started before the step verify of %s", r.Plan, earlier)
			}
		}
	}
	return run
}

// The programs of the plan $1 fail unless those of the plan $3 have run.
const (
	groupHook  = "#!/bin/sh\ncd $(dirname $0)/www/$2 && test -e ./$3 && touch $1\n"
	groupDrill = `#!/bin/sh
test -s $1-files/page && test -e uploads/${3:-..} -o -z "$3" && mkdir -p uploads && touch uploads/$1 || exit 1
test -n "$3" || { /.pharos/pharos demo shop $2 & }
`
)

// TestGroup rehearses and moves three plans with files, each after the other.
func TestGroup(t *testing.T) {
	tier.System(t)
	t.Parallel()
	g := newPlanGroups(t)
	g.datasets = "stores: {vault: {dir: vault, shared: true}}\ndatasets:\n"
	for _, names := range [][]string{{"pay", "shop"}, {"shop", "login"}, {"login"}} {
		name, earlier := names[0], strings.Join(names[1:], "")
		g.datasets += fmt.Sprintf("  %s-files: {from: {node: city, path: a/%[1]s}, to: vault, incremental: 1h, restore: [{node: city, path: a/%[1]s}, {node: remote, path: r/%[1]s}]}\n", name)
		g.addPlan(name, "town", fmt.Sprintf(`, datasets: [%s-files], hooks: {start: {exec: [%s/hook-%[1]s, %[1]s, "{to}", "./%[3]s"]}},
    drill: {node: remote, dir: drills, start: [%[2]s/drill, %[1]s, "%[4]s:%[5]d"%[6]s]}`, name, g.dir, earlier, g.remote.address, g.web, strings.TrimSuffix(", "+earlier, ", ")), names[1:]...)
		must(g.t, errors.Join(os.MkdirAll(g.dir+"/a/"+name, 0o755), os.WriteFile(g.dir+"/a/"+name+"/page", []byte(name), 0o644), os.WriteFile(g.dir+"/hook-"+name, []byte(groupHook), 0o755)))
	}
	must(g.t, errors.Join(os.Mkdir(g.dir+"/r", 0o755), os.WriteFile(g.dir+"/drill", []byte(groupDrill), 0o755)))
	g.startAll()
	g.ready("switchover", "town")
	g.expect(0, "", "switchover town --dry-run", "The switchover would move 3 plans")

	g.expect(0, "", "drill town", "shop, after login:", "pay: pay is healthy", "Passed.")

	must(g.t, os.Chmod(g.dir+"/hook-pay", 0o644))
	g.expect(1, "yes", "switchover town --reason CHG-1", "no plan of group town was started. pay: ")
	must(g.t, os.Chmod(g.dir+"/hook-pay", 0o755))
	g.expect(1, "no", "switchover town --reason CHG-1", "It moves 3 plans from city to remote: login, shop, pay", "0 of 3 plans have moved")

	g.city.Kill()
	g.remote.await("failover town --dry-run", "declares city lost")
	run := g.move("failover", "town", "Data loss of 3 plans: login: login-files after", "declares city lost", "Done. 3 of 3 plans have moved")
	g.expect(0, "", "plan report", run.Runs[0].ID, run.Runs[2].ID, "Confirmed by root")
	g.expect(0, "", "plan list", "town pay, shop, login "+run.ID)
	page, err := g.remote.Command("plan", "report", run.ID, "-o", "html").Output()
	must(g.t, errors.Join(err, os.WriteFile(g.dir+"/report.html", page, 0o644)))
	g.expect(0, "", "plan verify report.html --config pharos.yaml", "run "+run.Runs[0].ID, "run "+run.Runs[2].ID)
}
