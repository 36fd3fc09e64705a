package main

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

var (
	suggested = regexp.MustCompile(`\bpharos [^,.:;']*?(?:[,.:;']| and | there|$)`)
	verb      = regexp.MustCompile(`%(\[\d\])?[svd]`)
	shellWord = regexp.MustCompile(`"[^"]*"|\S+`)
)

// parses runs a command line without a node. It must get as far as the attempt to connect.
func parses(t *testing.T, place, line string) {
	t.Helper()
	args := shellWord.FindAllString(line, -1)[1:]
	for i := range args {
		args[i] = strings.Trim(args[i], `"`)
	}
	var out bytes.Buffer
	a := &app{out: &out, err: &out, getenv: func(string) string { return "" }}
	if code := a.execute(t.Context(), append(args, "--socket", "/nonexistent/pharos.sock")); code != exitFailed || !strings.Contains(out.String(), "/nonexistent/") {
		t.Errorf("%s: %s: found exit code %d, expected that only the node is missing:\n%s", place, line, code, &out)
	}
}

// TestCommandsInMessagesOfPlans parses each command in the source of package plan. x stands for its values.
func TestCommandsInMessagesOfPlans(t *testing.T) {
	files, _ := filepath.Glob("../../plan/*.go")
	positions, found := token.NewFileSet(), 0
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") || filepath.Base(name) == "command.go" { // see TestOptionsOfRuns
			continue
		}
		file, err := parser.ParseFile(positions, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if literal, is := n.(*ast.BasicLit); is && literal.Kind == token.STRING {
				text, _ := strconv.Unquote(literal.Value)
				text = strings.ReplaceAll(text, "systemctl start pharos", "")
				if strings.HasSuffix(text, " ") { // a value follows
					text += "x"
				}
				for _, line := range suggested.FindAllString(verb.ReplaceAllString(text, "x"), -1) {
					found++
					line = strings.TrimSuffix(strings.TrimSuffix(strings.TrimRight(line, ",.:;'"), " and "), " there")
					parses(t, positions.Position(n.Pos()).String(), line)
				}
			}
			return true
		})
	}
	if found < 20 {
		t.Errorf("found %d commands, expected 20 or more", found)
	}
}

// TestOptionsOfRuns checks that a run which does not continue has a command in each state, and parses it.
func TestOptionsOfRuns(t *testing.T) {
	lines := map[string]bool{}
	for _, q := range []plan.Request{
		{Kind: plan.Switchover, Reason: "CHG-204: power"},
		{Kind: plan.Failover, Reason: `"$(fire)"`, DataLoss: true},
		{Kind: plan.Failback},
		{Kind: plan.Failback, Unplanned: true, DataLoss: true},
		{Kind: plan.Switchover, Database: "orders", Site: "city-b"},
		{Kind: plan.Failover, Database: "orders", Site: "city-b", DataLoss: true},
	} {
		if q.Database == "" {
			q.Plan = "p"
		}
		for _, state := range []plan.State{plan.Running, plan.Paused, plan.RollingBack} {
			for _, databases := range [][]string{nil, {"orders"}} {
				r := plan.Run{ID: "p-1", Request: q, From: []policy.SiteID{"city-a"}, State: state, Problem: "not met", Databases: databases}
				for _, r.Step = range []plan.Step{plan.StepCheck, plan.StepStart, plan.StepFence, plan.StepSync, plan.StepPromote, plan.StepVerify, plan.StepRedirect, plan.StepProtect} {
					if r.Step == plan.StepPromote {
						r.Promoting = time.Unix(1, 0)
					}
					if len(r.Options()) == 0 {
						t.Errorf("found no command for a %s that is %s in step %s", q.Kind, state, r.Step)
					}
					for _, o := range r.Options() {
						lines[o.Command] = true
					}
				}
			}
		}
	}
	for line := range lines {
		parses(t, "option", line)
		if strings.Contains(line, "$") {
			t.Errorf("a shell would change %s", line)
		}
	}
}
