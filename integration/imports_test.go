package integration

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const module = "github.com/scloudstack/pharos"

// mayImport says which of our packages each may import (ARCHITECTURE.md, "Imports
// point one way"). A package that is not listed fails the test, so that a new
// package is placed on purpose. All packages may import policy/words, safeguard/supervise,
// safeguard/atomicfile and safeguard/safepath, except that policy has no goroutines and no files.
var mayImport = map[string][]string{
	"policy":                {},
	"policy/decide":         {"policy"},
	"policy/words":          {},
	"zones":                 {"policy", "safeguard/bounded"},
	"zones/serial":          {"policy", "zones", "zones/transfer"},
	"zones/rollover":        {"policy", "zones"},
	"probe":                 {"policy", "safeguard/bounded"},
	"probe/hosts":           {"policy", "probe"},
	"probe/link":            {"policy"},
	"database":              {"policy", "safeguard/bounded", "deploy"},
	"database/lag":          {"policy", "database"},
	"database/replicaset":   {"policy", "database", "database/lag", "database/register", "safeguard/bounded"},
	"database/databasetest": {"policy", "database", "database/replicaset"},
	"cluster":               {"policy", "safeguard/bounded", "safeguard/admit"},
	"zones/transfer":        {"policy", "zones", "safeguard/bounded"},
	"zones/update":          {"policy", "zones/transfer", "safeguard/admit"},
	"dnsserver":             {"policy", "zones", "zones/transfer", "zones/update"},
	"bgp":                   {"policy", "safeguard/bounded", "safeguard/admit"},
	"store":                 {"safeguard/bounded", "safeguard/admit", "store/exclude"},
	"store/exclude":         {},
	"store/storetest":       {"store", "integration/lab/host", "integration/testkit"},
	"backup":                {"safeguard/bounded", "store", "store/exclude"},
	"machine":               {"policy", "machine/nbd", "safeguard/bounded"},
	"machine/nbd":           {},
	"backup/dblog":          {"store", "backup", "database", "safeguard/bounded"},
	"replication":           {"policy", "store", "store/exclude", "backup", "backup/dblog", "database", "machine", "machine/nbd", "probe", "safeguard/bounded", "replication/objects", "replication/meter"},
	"replication/objects":   {"store", "store/exclude", "backup", "replication/meter"},
	"replication/appfolder": {"policy", "store"},
	"replication/meter":     {"store"},
	"replication/restorer":  {"policy", "machine", "replication", "safeguard/bounded", "replication/meter"},
	"replication/fencer":    {"policy", "machine", "replication", "safeguard/bounded"},
	"drill":                 {"policy", "plan", "probe", "database", "machine", "replication", "backup/dblog", "drill/sandbox", "safeguard/bounded", "replication/objects", "replication/meter"},
	"drill/sandbox":         {},
	"plan":                  {"policy", "backup", "database/replicaset", "database", "database/lag", "database/register", "replication", "machine", "replication/fencer", "replication/restorer", "safeguard/bounded", "replication/appfolder"},
	"database/failover":     {"policy", "database/replicaset", "database", "database/lag", "database/register", "safeguard/bounded", "safeguard/admit"},
	"database/register":     {"policy", "safeguard/bounded"},
	"safeguard/admit":       {},
	"internal/agent":        {"policy", "safeguard/admit"},
	"safeguard/supervise":   {},
	"safeguard/bounded":     {},
	"safeguard/atomicfile":  {},
	"safeguard/safepath":    {},
	"internal/clockguard":   {"policy"},
	"internal/engine":       {"policy", "policy/decide", "cluster", "internal/clockguard", "zones/serial"},
	"internal/disk":         {"policy", "cluster", "safeguard/bounded"},
	"internal/observe":      {"policy", "internal/api"},
	"internal/config":       {"policy", "plan", "database/failover", "database", "machine", "database/lag", "bgp", "store", "store/exclude", "backup", "replication", "zones", "zones/transfer", "zones/update", "probe", "probe/hosts", "probe/link", "dnsserver", "safeguard/bounded", "internal/api", "internal/alert", "drill", "replication/appfolder"},
	"internal/setup":        {"policy", "database", "safeguard/bounded", "internal/config", "internal/disk", "deploy", "replication", "replication/appfolder"},
	"internal/summary":      {"policy"},
	"internal/report":       {"policy", "cluster", "plan", "replication"},
	"internal/api":          {"policy", "plan", "database/failover", "database/lag", "bgp", "replication", "probe/link", "zones", "safeguard/bounded", "internal/report", "internal/summary", "safeguard/admit", "replication/restorer", "drill", "zones/serial", "zones/rollover", "replication/appfolder"},
	"internal/web":          {"policy", "plan", "database/failover", "database/lag", "probe/link", "drill", "backup", "replication", "internal/api", "internal/summary", "safeguard/admit", "zones/serial"},
	"internal/alert":        {"policy", "safeguard/bounded"},
	"internal/notify":       {"policy", "cluster", "internal/alert", "internal/api", "internal/summary"},
	"internal/node":         {"policy", "safeguard/admit", "database/replicaset", "plan", "database/failover", "database/register", "database", "database/lag", "bgp", "replication", "policy/decide", "zones", "probe", "probe/hosts", "probe/link", "dnsserver", "safeguard/bounded", "internal/config", "internal/agent", "internal/api", "internal/alert", "internal/clockguard", "internal/disk", "internal/engine", "internal/notify", "internal/observe", "internal/report", "internal/summary", "internal/web", "cluster", "store", "replication/fencer", "replication/restorer", "drill", "zones/serial", "zones/rollover", "internal/delegation", "zones/transfer", "zones/update", "replication/appfolder"},
	"deploy":                {},
	"internal/demo":         {"policy", "deploy", "internal/config", "internal/api"},
	"internal/doctor":       {"policy", "bgp", "machine", "plan", "cluster", "database", "probe", "probe/hosts", "probe/link", "backup", "backup/dblog", "replication", "store", "zones", "internal/alert", "internal/api", "safeguard/bounded", "internal/clockguard", "internal/config", "internal/delegation", "internal/node", "replication/appfolder"},
	"internal/delegation":   {"zones"},
	"docs":                  {},
	"cmd/pharos":            {"integration/coverage", "docs", "machine", "store", "policy", "plan", "database/failover", "database", "database/lag", "backup", "replication", "probe/link", "policy/decide", "zones", "internal/config", "internal/setup", "internal/api", "internal/node", "internal/demo", "internal/delegation", "internal/doctor", "safeguard/bounded", "internal/report", "internal/summary", "internal/web", "safeguard/admit", "replication/restorer", "drill", "drill/sandbox", "zones/serial", "zones/rollover", "replication/objects", "replication/meter"},
	"integration":           {},
	"integration/bench":     {"plan", "backup", "replication", "store", "internal/api", "integration/lab/host", "integration/lab/wan", "integration/testkit", "replication/meter"},
	"integration/bgp":       {},
	"integration/dashboard": {},
	"integration/faults":    {},
	"integration/links":     {},
	"integration/packages":  {},
	"integration/systemd":   {"integration/lab/host", "integration/testkit"},
	"integration/cloud":     {},
	"integration/checks":    {},
	"integration/backup":    {},
	"integration/stories":   {},
	"integration/screens":   {},

	"integration/databases": {},

	"integration/monitoring": {},

	"integration/replication": {},

	"integration/hypervisor": {"integration/lab/host", "integration/testkit"},
	"integration/machines":   {},
	"integration/symlinks":   {},

	"integration/dnssec": {"integration/lab/host", "integration/testkit"},

	"integration/situations": {"internal/api", "internal/summary", "replication"},

	"integration/runner":   {"integration/testkit", "integration/tier", "safeguard/supervise"},
	"integration/coverage": {},
	"integration/tier":     {},
	"integration/testkit":  {"integration/lab/host"},

	"integration/simulation": {"policy", "policy/decide", "cluster", "internal/engine", "internal/summary", "zones/serial"},

	"examples/shop/app":      {},
	"integration/shop":       {"policy", "plan", "backup", "replication", "internal/alert", "internal/api", "internal/summary", "integration/lab/lab", "integration/testkit", "integration/shop/judge"},
	"integration/shop/judge": {"policy", "plan", "database/failover", "database", "database/lag", "replication", "internal/alert", "internal/summary"},

	"integration/lab":       {"integration/lab/lab"},
	"integration/lab/wan":   {},
	"integration/lab/host":  {},
	"integration/lab/cores": {"integration/lab/host", "integration/testkit"},
	"integration/lab/lab":   {"integration/lab/cores", "integration/lab/host", "integration/lab/wan", "integration/testkit"},
}

// testsMayImport says what the tests of a package may import beside what the
// package itself may: those that run whole nodes look at the parts too. No test of
// a part needs another part, except the joint simulation in plan.
// All tests may import integration/testkit and integration/tier.
var testsMayImport = map[string][]string{
	"store":                 {"store/storetest"},
	"plan":                  {"database/databasetest", "database/failover", "replication/objects", "replication/meter"},
	"database/failover":     {"database/databasetest"},
	"database/replicaset":   {"database/databasetest"},
	"replication/fencer":    {"integration/hypervisor"},
	"backup":                {"store/storetest"},
	"backup/dblog":          {"store/storetest"},
	"replication":           {"store/storetest"},
	"replication/objects":   {"store/storetest"},
	"internal/doctor":       {"store/storetest"},
	"replication/appfolder": {"store/storetest"},
	"cmd/pharos":            {"integration/lab/host", "integration/situations"},
	"internal/web":          {"integration/situations"},
	"integration":           {"policy", "zones", "dnsserver"},
	"integration/bgp":       {"bgp", "integration/lab/cores", "integration/lab/host"},
	"integration/links":     {"probe/link", "integration/lab/lab"},
	"integration/dashboard": {"integration/lab/host", "internal/api"},
	"integration/backup":    {"integration/lab/host", "database", "store", "store/storetest", "backup", "backup/dblog", "replication", "replication/meter"},
	"integration/symlinks":  {"store", "backup", "replication/meter"},
	"integration/faults":    {"policy", "cluster", "internal/node", "integration/lab/host", "integration/lab/lab"},
	"integration/packages":  {"integration/lab/host"},
	"integration/cloud":     {"integration/lab/host"},
	"integration/checks":    {"integration/lab/host"},
	"integration/screens":   {"integration/lab/host", "integration/situations"},
	"integration/stories":   {"integration/lab/lab", "integration/lab/wan"},

	"integration/machines": {"machine", "machine/nbd", "replication", "replication/restorer", "plan", "backup", "integration/hypervisor", "store/storetest"},

	"integration/shop": {"plan"},

	"integration/databases": {"internal/doctor", "store/storetest", "policy", "plan", "database/failover", "database/replicaset", "database", "database/lag", "integration/lab/host", "integration/lab/wan"},

	"integration/replication": {"replication/objects", "store", "store/storetest", "internal/api", "integration/lab/host", "integration/lab/lab"},
}

// buildTags are the sets of tags that packages are looked at with: each file
// belongs to one of them.
var buildTags = []string{"", "simulation", "skew", "cover"}

// imports is what go list says of a package.
type imports struct {
	ImportPath                         string
	Imports, TestImports, XTestImports []string
	IgnoredGoFiles                     []string
}

func TestImportsPointOneWay(t *testing.T) {
	ignored := map[string]int{} // how many sets of tags leave a file out
	for _, tags := range buildTags {
		seen := 0
		for _, p := range listImports(t, tags) {
			seen++
			for _, text := range against(p) {
				t.Errorf("with the tags %q: %s", tags, text)
			}
			for _, file := range p.IgnoredGoFiles {
				ignored[p.ImportPath+"/"+file]++
			}
		}
		if seen != len(mayImport) {
			t.Errorf("with the tags %q: %d packages listed, %d found", tags, len(mayImport), seen)
		}
	}
	for file, n := range ignored {
		if n == len(buildTags) {
			t.Errorf("%s is built with none of the tags %q, so that nobody looks at what it imports", file, buildTags)
		}
	}
}

func listImports(t *testing.T, tags string) []imports {
	t.Helper()
	out, err := exec.Command("go", "list", "-tags", tags, "-json=ImportPath,Imports,TestImports,XTestImports,IgnoredGoFiles", module+"/...").Output()
	if err != nil {
		t.Fatalf("go list -tags %q: %v", tags, err)
	}
	var all []imports
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p imports
		if err := d.Decode(&p); err == io.EOF {
			return all
		} else if err != nil {
			t.Fatalf("go list -tags %q: %v", tags, err)
		}
		all = append(all, p)
	}
}

// against says what a package imports against the arrows.
func against(p imports) []string {
	pkg := strings.TrimPrefix(p.ImportPath, module+"/")
	may, ok := mayImport[pkg]
	if !ok {
		return []string{"package " + pkg + " has no place in this test: which of ours may it import?"}
	}
	may = append(slices.Clone(may), "policy/words")
	if !strings.HasPrefix(pkg, "policy") {
		may = append(may, "safeguard/supervise", "safeguard/atomicfile", "safeguard/safepath")
	}
	var found []string
	for _, imp := range p.Imports {
		if ours, is := strings.CutPrefix(imp, module+"/"); is && !slices.Contains(may, ours) {
			found = append(found, pkg+" imports "+ours+", against the arrows")
		}
		if strings.HasPrefix(pkg, "policy") && strings.Contains(strings.Split(imp, "/")[0], ".") && !strings.HasPrefix(imp, module) {
			found = append(found, pkg+" imports "+imp+"; it may import only the standard library")
		}
	}
	may = slices.Concat(may, testsMayImport[pkg], []string{pkg, "integration/testkit", "integration/tier"})
	for _, imp := range slices.Concat(p.TestImports, p.XTestImports) {
		if ours, is := strings.CutPrefix(imp, module+"/"); is && !slices.Contains(may, ours) {
			found = append(found, "a test of "+pkg+" imports "+ours+", against the arrows")
		}
	}
	return found
}

// TestPolicyHasNoCommands checks that decisions return orders and reasons as data: only internal/summary puts them into commands.
func TestPolicyHasNoCommands(t *testing.T) {
	files, err := filepath.Glob("../policy/*.go")
	decide, _ := filepath.Glob("../policy/decide/*.go")
	if files = slices.Concat(files, decide); err != nil || len(files) < 40 {
		t.Fatalf("found %d files: %v", len(files), err)
	}
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if text, is := n.(*ast.BasicLit); is && text.Kind == token.STRING && (strings.Contains(text.Value, "pharos ") || strings.Contains(text.Value, "--")) {
				t.Errorf("%s: found a command in %s", path, text.Value)
			}
			return true
		})
	}
}

// TestGoroutinesAreSupervised checks that replication, plans and the dashboard start no goroutine whose panic would end the process.
func TestGoroutinesAreSupervised(t *testing.T) {
	for _, pkg := range []string{"replication", "replication/objects", "replication/restorer", "backup", "backup/dblog", "store", "database", "database/replicaset", "plan", "drill", "internal/web"} {
		paths, err := filepath.Glob("../" + pkg + "/*.go")
		if err != nil || len(paths) == 0 {
			t.Fatalf("found no files in %s: %v", pkg, err)
		}
		for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
			files := token.NewFileSet()
			file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				_, starts := n.(*ast.GoStmt)
				if s, is := n.(*ast.SelectorExpr); is {
					from, _ := s.X.(*ast.Ident)
					starts = from != nil && (from.Name == "errgroup" || from.Name == "sync" && s.Sel.Name == "WaitGroup")
				}
				if starts {
					t.Errorf("%s: found a goroutine without supervision, expected Go, WaitGroup or Group of safeguard/supervise", files.Position(n.Pos()))
				}
				return true
			})
		}
	}
}

// drillMayUse lists all names of other parts that package drill may use. None of them changes an answer, a dataset or a
// member. The functions of dblog work on a directory in the sandbox.
var drillMayUse = map[string]string{
	"plan": "Sentences GoalText Run Request State Step StepRecord Outage Command DrillRecord DrillData DrillMachine Restore Drill Running Done DrillFailed DrillCanceled " +
		"StepCheck StepSync StepStart StepVerify StepClean StepFence StepPromote StepRedirect StepProtect LastDrill LastPassed NameServices",
	"replication": "Dataset DrillMark MaxRestores Location Schedule Choice Choose TimeError Prepared FirstWarnings",
	"objects":     "ReadResult",
	"meter":       "Progress",
	"database":    "Engine Engines Login",
	"machine": "URI Connect Hypervisor Inspect Host Place Stored NewExport Export Cable Transient PrepareTransient RemoveTransient " +
		"Copy Pool Pools CopyDamaged CopyUnavailable State Running Crashed ErrUnknown AgentAnswers",
	"dblog": "Inspect Replay ReplayOptions Serve Query",
}

// TestDrillsCannotChangeProduction also checks the functions of drill.Cluster, and the methods of datasets and engines.
func TestDrillsCannotChangeProduction(t *testing.T) {
	paths, err := filepath.Glob("../drill/*.go")
	if err != nil || len(paths) < 8 {
		t.Fatalf("found %d files: %v", len(paths), err)
	}
	changing := strings.Fields("Restore Prepare Open Control Connect DSN Define Undefine Shutdown Destroy Pause SetAutostart")
	var functions []string
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.TypeSpec:
				if s, is := n.Type.(*ast.StructType); is && n.Name.Name == "Cluster" {
					for _, field := range s.Fields.List {
						for _, name := range field.Names {
							functions = append(functions, name.Name)
						}
					}
				}
			case *ast.CallExpr:
				if s, is := n.Fun.(*ast.SelectorExpr); is && slices.Contains(changing, s.Sel.Name) && types.ExprString(s) != "machine.Connect" {
					t.Errorf("%s: found a call of %s, which can reach production", files.Position(n.Pos()), s.Sel.Name)
				}
			case *ast.SelectorExpr:
				from, _ := n.X.(*ast.Ident)
				if from == nil || drillMayUse[from.Name] == "" {
					break
				}
				if !slices.Contains(strings.Fields(drillMayUse[from.Name]), n.Sel.Name) || from.Name == "dblog" && filepath.Base(path) != "inside.go" {
					t.Errorf("%s: found %s.%s, which drills must not use there", files.Position(n.Pos()), from.Name, n.Sel.Name)
				}
			}
			return true
		})
	}
	if diff := cmp.Diff([]string{"Entries", "Store", "Runs", "Dataset"}, functions); diff != "" {
		t.Errorf("the functions of drill.Cluster (-want +got):\n%s", diff)
	}
}

func TestImportsAgainstTheArrows(t *testing.T) {
	path := func(pkg string) string { return module + "/" + pkg }
	for _, tc := range []struct {
		name string
		in   imports
		want []string
	}{
		{"as it should be", imports{Imports: []string{"fmt", path("policy")}, TestImports: []string{path("policy")}, XTestImports: []string{path("probe")}}, nil},
		{"a part another part", imports{Imports: []string{path("zones")}}, []string{"probe imports zones, against the arrows"}},
		{"a test another part", imports{TestImports: []string{path("zones")}}, []string{"a test of probe imports zones, against the arrows"}},
		{"a test from outside what is above", imports{XTestImports: []string{path("internal/node")}}, []string{"a test of probe imports internal/node, against the arrows"}},
		{"what tests may, not in a test", imports{ImportPath: path("integration"), Imports: []string{path("zones")}, TestImports: []string{path("zones")}}, []string{"integration imports zones, against the arrows"}},
		{"policy a library, its test too", imports{ImportPath: path("policy"), Imports: []string{"golang.org/x/sys/unix"}, TestImports: []string{"pgregory.net/rapid"}}, []string{"policy imports golang.org/x/sys/unix; it may import only the standard library"}},
		{"not placed", imports{ImportPath: path("util")}, []string{"package util has no place in this test: which of ours may it import?"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.in.ImportPath == "" {
				tc.in.ImportPath = path("probe")
			}
			if diff := cmp.Diff(tc.want, against(tc.in)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
