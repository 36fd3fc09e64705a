package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/integration/tier"
)

// source has the tests of a package that need more than 'go test'.
type source struct {
	marked  []string // tests that call a mark of package tier, directly or through functions of their package
	fuzzers []string
}

// readSources returns the sources below a folder by their packages. It spares the listing all unmarked tests.
func readSources(top string) (map[string]source, error) {
	functions := map[string]map[string]*ast.FuncDecl{}
	err := filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != top && (strings.ContainsAny(d.Name()[:1], "._") || d.Name() == "testdata"):
			return fs.SkipDir
		case !strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		pkg, err := filepath.Rel(top, filepath.Dir(path))
		if functions[pkg] == nil {
			functions[pkg] = map[string]*ast.FuncDecl{}
		}
		for _, d := range file.Decls {
			if f, is := d.(*ast.FuncDecl); is && f.Recv == nil {
				functions[pkg][f.Name.Name] = f
			}
		}
		return err
	})
	sources := map[string]source{}
	for pkg, all := range functions {
		var s source
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if strings.HasPrefix(name, "Fuzz") {
				s.fuzzers = append(s.fuzzers, name)
			} else if strings.HasPrefix(name, "Test") && callsMark(all[name], all, map[string]bool{}) {
				s.marked = append(s.marked, name)
			}
		}
		sources[pkg] = s
	}
	return sources, err
}

// callsMark reports whether a function, or one that it names, calls a mark of package tier.
func callsMark(f *ast.FuncDecl, all map[string]*ast.FuncDecl, seen map[string]bool) (found bool) {
	seen[f.Name.Name] = true
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			if pkg, is := n.X.(*ast.Ident); is && pkg.Name == "tier" {
				found = found || slices.Contains([]string{"System", "Soak", "Bench", "Packages"}, n.Sel.Name)
			}
		case *ast.Ident:
			found = found || all[n.Name] != nil && !seen[n.Name] && callsMark(all[n.Name], all, seen)
		}
		return !found
	})
	return found
}

// marked is a test or subtest with its mark.
type marked struct {
	pkg, test string
	tier.Mark
}

func (m marked) name() string { return m.pkg + " " + m.test }

// inTier returns those of some tests that run in a tier.
func inTier(tests []marked, in tier.Name) []marked {
	return slices.DeleteFunc(slices.Clone(tests), func(m marked) bool { return !slices.Contains(m.Tiers, in) })
}

// list returns the selected tests of a tier.
func (r *runner) list(ctx context.Context, in tier.Name) ([]marked, error) {
	tests, err := r.listAll(ctx)
	return slices.DeleteFunc(inTier(tests, in), func(m marked) bool { return !r.only.MatchString(m.name()) }), err
}

// listAll returns all marked tests. It compiles their packages.
func (r *runner) listAll(ctx context.Context) (tests []marked, err error) {
	sources, err := readSources(r.top)
	if err != nil {
		return nil, err
	}
	fmt.Println("Compiling and listing the tests.")
	for _, pkg := range slices.Sorted(maps.Keys(sources)) {
		if len(sources[pkg].marked) == 0 {
			continue
		}
		program, err := r.compile(ctx, build{pkg: pkg})
		if err != nil {
			return nil, err
		}
		line := testCommand(nil, pkg, program, "-test.timeout=1m", "-test.run="+anyOf(sources[pkg].marked))
		results, err := r.start(ctx, job{log: "list", command: line, tier: tier.Listing}, func([]*result) {})
		if err != nil {
			return nil, fmt.Errorf("list the tests of %s: %w\n%s", pkg, err, describe(pkg, results))
		}
		for _, result := range results {
			if mark, found := result.mark(); found {
				tests = append(tests, marked{pkg, result.test, mark})
			}
		}
	}
	return tests, nil
}

// checkListed returns an error if a test has skipped itself with a mark that the listing would miss.
func (r *runner) checkListed(results []*result) error {
	sources, err := readSources(r.top)
	for _, result := range results {
		parent, _, _ := strings.Cut(result.test, "/")
		if _, found := result.mark(); found && err == nil && !slices.Contains(sources[result.pkg].marked, parent) {
			return fmt.Errorf("no tier would run %s %s: found its mark in a method or another package, expected it in the test", result.pkg, result.test)
		}
	}
	return err
}
