package integration

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy/words"
)

// The rules in this file keep the program in a shape that a maintainer can learn one capability at
// a time: each mechanism has one owner, imports point one way, and the map is short.

func TestMechanismsHaveOneOwner(t *testing.T) {
	all := readProgram(t)
	owners := slices.Concat(all.in("plan"), all.in("database/failover"), all.in("database/replicaset")) // of the members of databases
	for _, c := range []struct {
		name  string
		found []string
		limit int
	}{
		{"functions that sleep; use supervise.Sleep", all.find(isSleepFunction), 2},
		{"files that replace a file by hand; use safeguard/atomicfile", all.without(setsAside).files(calls("os.Rename")), 4},
		{"packages that run Raft", all.packages(mentions("raft.NewRawNode")), 1},
		{"packages that store the primary of a database", all.packages(sets("Kind", "policy.KindPrimary")), 1},
		{"packages that rebuild a member", owners.packages(calls(".Exec")), 1},
		{"packages that keep the lock of a member alive", owners.packages(names("pingInterval")), 1},
	} {
		t.Logf("%s: %d", c.name, len(c.found))
		if n := len(c.found); n == 0 || n > c.limit { // 0: a name has changed, and this test must follow
			t.Errorf("%s: found %d, expected 1 to %d:\n%s", c.name, n, c.limit, strings.Join(c.found, "\n"))
		}
	}
}

// A change in the header of an if or a switch is easy to miss, because a reader looks for the condition there.
func TestHeadersChangeNoFields(t *testing.T) {
	for _, line := range readProgram(t).find(hidesChange) {
		t.Errorf("%s: found a change or a call in the header, expected a statement of its own", line)
	}
}

// setsAside is a file that only renames damaged data to keep it.
const setsAside = "internal/disk/disk.go"

func TestArchitectureIsShort(t *testing.T) {
	const limit = 1_800
	text, err := os.ReadFile("../ARCHITECTURE.md")
	if n := len(strings.Fields(string(text))); err != nil || n > limit {
		t.Errorf("ARCHITECTURE.md: found %d words, %v, expected at most %d: details belong in docs", n, err, limit)
	}
}

// TestFoldersImportOneWay checks that no top-level folder imports itself through other folders.
func TestFoldersImportOneWay(t *testing.T) {
	top := func(name string) string { return strings.Split(name, "/")[0] }
	imported := map[string][]string{}
	for _, f := range readProgram(t) {
		for _, spec := range f.syntax.Imports {
			if pkg, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/"); ours && top(pkg) != top(f.name) {
				imported[top(f.name)] = append(imported[top(f.name)], top(pkg))
			}
		}
	}
	done := map[string]bool{}
	var visit func(folder string, way []string)
	visit = func(folder string, way []string) {
		if i := slices.Index(way, folder); i >= 0 {
			t.Fatalf("found the cycle %s → %s", strings.Join(way[i:], " → "), folder)
		}
		if !done[folder] {
			for _, next := range imported[folder] {
				visit(next, append(way, folder))
			}
			done[folder] = true
		}
	}
	for _, folder := range slices.Sorted(maps.Keys(imported)) {
		visit(folder, nil)
	}
}

// sourceFile is a Go file of the program.
type sourceFile struct {
	name      string // relative to the module
	syntax    *ast.File
	positions *token.FileSet
}

func (f sourceFile) pkg() string { return path.Dir(f.name) }

// program is a set of files. Its methods select files, or list places in them.
type program []sourceFile

// readProgram returns all Go files except for tests, their kits and the examples.
func readProgram(t *testing.T) (all program) {
	t.Helper()
	root, positions := os.DirFS(".."), token.NewFileSet()
	err := fs.WalkDir(root, ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && notProgram.MatchString(name):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		syntax, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
		all = append(all, sourceFile{name, syntax, positions})
		return err
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d files: %v", len(all), err)
	}
	return all
}

// notProgram matches hidden folders, and those for tests, such as store/storetest.
var notProgram = regexp.MustCompile(`^(integration|examples|\..+)$|/(testdata|\w+test)$`)

func (p program) where(keep func(sourceFile) bool) program {
	return slices.DeleteFunc(slices.Clone(p), func(f sourceFile) bool { return !keep(f) })
}

// in returns the files of a package.
func (p program) in(pkg string) program {
	return p.where(func(f sourceFile) bool { return f.pkg() == pkg })
}

// without returns all other files.
func (p program) without(name string) program {
	return p.where(func(f sourceFile) bool { return f.name != name })
}

// find returns each line on which a matching node begins, as FILE:LINE.
func (p program) find(matches func(ast.Node) bool) (lines []string) {
	for _, f := range p {
		for n := range ast.Preorder(f.syntax) {
			if matches(n) {
				lines = append(lines, fmt.Sprintf("%s:%d", f.name, f.positions.Position(n.Pos()).Line))
			}
		}
	}
	return words.Unique(lines)
}

// files returns the names of the files with a matching node.
func (p program) files(matches func(ast.Node) bool) []string {
	found := p.where(func(f sourceFile) bool { return len(program{f}.find(matches)) > 0 })
	return words.Each(found, func(f sourceFile) string { return f.name })
}

// packages returns the packages with a matching node.
func (p program) packages(matches func(ast.Node) bool) []string {
	return words.Unique(words.Each(p.files(matches), path.Dir))
}

// calls matches the calls of a function whose text ends with a name, such as "os.Rename" or ".Rejoin".
func calls(name string) func(ast.Node) bool {
	return func(n ast.Node) bool {
		call, is := n.(*ast.CallExpr)
		return is && strings.HasSuffix(types.ExprString(call.Fun), name)
	}
}

// mentions matches a name with its package, such as "policy.KindPrimary".
func mentions(name string) func(ast.Node) bool {
	return func(n ast.Node) bool {
		s, is := n.(*ast.SelectorExpr)
		return is && types.ExprString(s) == name
	}
}

// names matches an identifier.
func names(name string) func(ast.Node) bool {
	return func(n ast.Node) bool {
		id, is := n.(*ast.Ident)
		return is && id.Name == name
	}
}

// sets matches a field of a literal that has a value, such as Kind: policy.KindPrimary.
func sets(field, value string) func(ast.Node) bool {
	return func(n ast.Node) bool {
		pair, is := n.(*ast.KeyValueExpr)
		return is && names(field)(pair.Key) && mentions(value)(pair.Value)
	}
}

// hidesChange matches an if or a switch whose first statement does more than assign to variables.
func hidesChange(n ast.Node) bool {
	var first ast.Stmt
	switch n := n.(type) {
	case *ast.IfStmt:
		first = n.Init
	case *ast.SwitchStmt:
		first = n.Init
	}
	var changed []ast.Expr
	switch s := first.(type) {
	case *ast.ExprStmt:
		return true
	case *ast.IncDecStmt:
		changed = []ast.Expr{s.X}
	case *ast.AssignStmt:
		changed = s.Lhs
	}
	return slices.ContainsFunc(changed, func(e ast.Expr) bool {
		_, isVariable := e.(*ast.Ident)
		return !isVariable
	})
}

// isSleepFunction matches a function that gets a context and a duration, and waits for a
// timer outside of any loop.
func isSleepFunction(n ast.Node) bool {
	fn, is := n.(*ast.FuncDecl)
	if !is || fn.Body == nil {
		return false
	}
	has := func(parameter string) bool {
		return slices.ContainsFunc(fn.Type.Params.List, func(f *ast.Field) bool { return types.ExprString(f.Type) == parameter })
	}
	selects := slices.ContainsFunc(fn.Body.List, func(s ast.Stmt) bool {
		_, is := s.(*ast.SelectStmt)
		return is
	})
	hasTimer := slices.ContainsFunc(slices.Collect(ast.Preorder(fn.Body)), func(n ast.Node) bool {
		return calls("time.After")(n) || calls("time.NewTimer")(n)
	})
	return has("context.Context") && has("time.Duration") && selects && hasTimer
}
