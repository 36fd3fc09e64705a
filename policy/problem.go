package policy

import (
	"errors"
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// Problem is an error or a warning about a file, with its position.
type Problem struct {
	File   string `json:"file,omitempty"`   // "" for flags and environment variables
	Line   int    `json:"line,omitempty"`   // from 1; 0 for the whole file
	Column int    `json:"column,omitempty"` // from 1, in characters; 0 for the whole line
	Text   string `json:"text"`             // "services.shop.ttl: found 10, expected ..."
	Host   string `json:"-"`                // name without an address in its zone; it needs none if it is steered
}

// String returns file:line:column: text, like a compiler.
func (p Problem) String() string {
	at := p.File
	for _, n := range []int{p.Line, p.Column} {
		if n > 0 && at != "" {
			at += fmt.Sprintf(":%d", n)
		}
	}
	return strings.TrimPrefix(at+": "+p.Text, ": ")
}

// Problems is the error of files that were rejected, in the order of files and lines. It also lists
// warnings.
type Problems []Problem

// Error returns one line for each problem.
func (ps Problems) Error() string { return strings.Join(words.Each(ps, Problem.String), "\n") }

// ProblemsOf returns the problems of an error, or a single problem with its text.
func ProblemsOf(err error) Problems {
	if ps, ok := errors.AsType[Problems](err); ok {
		return ps
	}
	return Problems{{Text: err.Error()}}
}
