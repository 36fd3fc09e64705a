package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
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
	parents []string // those of them that have no mark of their own, so their subtests may have it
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
				if !slices.ContainsFunc(all[name].Body.List, isMark) {
					s.parents = append(s.parents, name)
				}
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
			found = found || namesMark(n)
		case *ast.Ident:
			found = found || all[n.Name] != nil && !seen[n.Name] && callsMark(all[n.Name], all, seen)
		}
		return !found
	})
	return found
}

// namesMark reports whether an expression is the name of a mark, such as tier.System.
func namesMark(e ast.Expr) bool {
	return slices.Contains([]string{"tier.System", "tier.Soak", "tier.Bench", "tier.Packages"}, types.ExprString(e))
}

// isMark reports whether a statement is the call of a mark.
func isMark(s ast.Stmt) bool {
	statement, is := s.(*ast.ExprStmt)
	if !is {
		return false
	}
	call, is := statement.X.(*ast.CallExpr)
	return is && namesMark(call.Fun)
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
	sources, err := readSources(r.top)
	if err != nil {
		return nil, err
	}
	tests, err := r.listPackages(ctx, sources, r.selectedPackages(sources))
	return r.selected(inTier(tests, in)), err
}

// selected returns those of some tests that the pattern matches.
func (r *runner) selected(tests []marked) []marked {
	return slices.DeleteFunc(slices.Clone(tests), func(m marked) bool { return !r.only.MatchString(m.name()) })
}

// selectedPackages returns the packages that may have a selected test.
func (r *runner) selectedPackages(sources map[string]source) (packages []string) {
	for pkg, s := range sources {
		if s.maySelect(r.only, pkg) {
			packages = append(packages, pkg)
		}
	}
	return packages
}

// listPackages returns the marked tests of some packages. It links their programs.
func (r *runner) listPackages(ctx context.Context, sources map[string]source, packages []string) (tests []marked, err error) {
	packages = slices.DeleteFunc(packages, func(pkg string) bool { return len(sources[pkg].marked) == 0 })
	slices.Sort(packages)
	packages = slices.Compact(packages)
	fmt.Printf("Packages to compile and list: %d.\n", len(packages))
	for _, pkg := range packages {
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

// checkListed returns an error if a test has skipped itself with a mark that a listing or a selection would miss.
func (r *runner) checkListed(results []*result) error {
	sources, err := readSources(r.top)
	if err != nil {
		return err
	}
	for _, result := range results {
		parent, subtest, _ := strings.Cut(result.test, "/")
		switch _, found := result.mark(); {
		case !found:
		case !slices.Contains(sources[result.pkg].marked, parent):
			return fmt.Errorf("no tier would run %s %s: found its mark in a method or another package, expected it in the test", result.pkg, result.test)
		case strings.Trim(subtest, subtestLetters) != "":
			return fmt.Errorf("ONLY could miss %s %s: found the name %q, expected only a to z, digits and hyphens", result.pkg, result.test, subtest)
		}
	}
	return nil
}
