package main

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// subtestLetters are the characters in the names of marked subtests. Only a linked program can list
// those names, so this is all that a selection can assume about them.
const subtestLetters = "abcdefghijklmnopqrstuvwxyz0123456789-"

// maySelect reports whether a pattern can match a marked test of a package.
func (s source) maySelect(only *regexp.Regexp, pkg string) bool {
	return slices.ContainsFunc(s.marked, func(test string) bool {
		name := pkg + " " + test
		return only.MatchString(name) || slices.Contains(s.parents, test) && mayMatchSubtest(only, name)
	})
}

// mayMatchSubtest reports whether a pattern matches "PARENT/NAME" for any NAME of subtestLetters.
// It runs the pattern's automaton on all those names at once.
func mayMatchSubtest(only *regexp.Regexp, parent string) bool {
	tree, err := syntax.Parse(".*(?:"+only.String()+")", syntax.Perl)
	if err != nil {
		return true
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return true
	}
	known := []rune(parent + "/")
	type state struct {
		instruction uint32
		position    int // in known; its length stands for each position in NAME
	}
	seen := map[state]bool{}
	var matches func(state) bool
	matches = func(s state) bool {
		if seen[s] {
			return false
		}
		seen[s] = true
		switch inst := &program.Inst[s.instruction]; inst.Op {
		case syntax.InstMatch:
			return true
		case syntax.InstFail:
			return false
		case syntax.InstAlt, syntax.InstAltMatch:
			return matches(state{inst.Out, s.position}) || matches(state{inst.Arg, s.position})
		case syntax.InstCapture, syntax.InstNop:
			return matches(state{inst.Out, s.position})
		case syntax.InstEmptyWidth:
			// Other conditions than ^ are taken as met. At worst, that links one more package.
			misplaced := syntax.EmptyOp(inst.Arg)&syntax.EmptyBeginText != 0 && s.position > 0
			return !misplaced && matches(state{inst.Out, s.position})
		default:
			if s.position < len(known) {
				return inst.MatchRune(known[s.position]) && matches(state{inst.Out, s.position + 1})
			}
			return strings.ContainsFunc(subtestLetters, inst.MatchRune) && matches(state{inst.Out, s.position})
		}
	}
	return matches(state{instruction: uint32(program.Start)})
}
