package config

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
)

// Limits for each file. They are far above any real configuration and protect the process from
// goccy's parser. It recurses for each level and for each key of a block mapping, needs quadratic
// time for the keys of a mapping and for consecutive empty lines, and stores a path for each
// node.
const (
	maxFileSize   = 4 << 20
	maxDepth      = 16
	maxIndent     = 200   // columns before a block key
	maxKeyLength  = 100   // bytes
	maxEntries    = 20000 // entries of a mapping or list
	maxEmptyLines = 100   // consecutive empty lines
)

// file is a file of the configuration.
type file struct {
	name    string // for messages, relative to the path given to Load
	order   int    // index in loader.files
	content []byte
}

// parse returns the tree of a file. It reports an error and returns nil if the text is not YAML, or
// uses features that are not supported.
func (d *decoder) parse(f *file, text []byte) *yamlNode {
	fail := func(line, column int, format string, args ...any) *yamlNode {
		d.errors = append(d.errors, finding{position{f, line, column}, fmt.Sprintf(format, args...)})
		return nil
	}
	if len(text) > maxFileSize {
		return fail(0, 0, "is larger than %d MiB", maxFileSize>>20)
	}
	if line, column, message := findInvalidText(text); message != "" {
		return fail(line, column, "%s", message)
	}
	// goccy counts a CRLF after a comment as two lines.
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))

	tokens := lexer.Tokenize(string(text))
	if tk, message := findUnsupportedSyntax(tokens); tk != nil {
		return fail(tk.Position.Line, tk.Position.Column, "%s", message)
	}
	tree, err := parseTokens(tokens)
	if err != nil {
		if located, ok := errors.AsType[yaml.Error](err); ok && located.GetToken() != nil {
			p := located.GetToken().Position
			return fail(p.Line, max(1, p.Column), "is not valid YAML: %s", addSyntaxHint(oneLine(located.GetMessage())))
		}
		return fail(0, 0, "is not valid YAML: %s", oneLine(err.Error()))
	}
	root := &yamlNode{kind: null, at: position{f, 1, 1}}
	if len(tree.Docs) > 1 {
		for _, doc := range tree.Docs[1:] {
			if doc.Body == nil {
				continue
			}
			tk := doc.Body.GetToken()
			if doc.Start != nil {
				tk = doc.Start
			}
			return fail(tk.Position.Line, max(1, tk.Position.Column), "a second document starts here: expected one per file")
		}
	}
	if len(tree.Docs) > 0 && tree.Docs[0].Body != nil {
		d.convert(f, root, tree.Docs[0].Body, 0)
	}
	return root
}

// parseTokens converts a panic of the parser into an error, because an invalid file must not stop a
// running node.
func parseTokens(tokens token.Tokens) (tree *ast.File, err error) {
	defer func() {
		if r := recover(); r != nil {
			tree, err = nil, fmt.Errorf("the parser failed (%v)", r)
		}
	}()
	return parser.Parse(tokens, 0, parser.AllowDuplicateMapKey())
}

// addSyntaxHint adds the usual cause to an error message of the parser.
func addSyntaxHint(s string) string {
	switch {
	case strings.Contains(s, `'\t'`):
		return "found a tab, expected spaces for indentation"
	case strings.HasSuffix(s, "must be specified"):
		return s + ` (is a bracket missing? here, a text with { } [ ] or , must be in quotes)`
	case strings.HasSuffix(s, "value is not allowed in this context"):
		return s + ` (is the indentation correct? a text with ": " must be in quotes)`
	}
	return s
}

func oneLine(s string) string {
	s = strings.ReplaceAll(s, "\t", `\t`)
	return strings.Join(strings.Fields(s), " ")
}

// findInvalidText returns the position of the first character that is not text, and the error
// message. The message is "" if there is none.
func findInvalidText(text []byte) (line, column int, message string) {
	line, column = 1, 1
	empty, blank := 0, true // consecutive empty lines; whether the current line is empty so far
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == utf8.RuneError && size == 1:
			return line, column, "is not UTF-8 text"
		case r == '\r' && len(text) > 1 && text[1] == '\n':
		case r < ' ' && r != '\n' && r != '\t', r == 0x7f, r == '\u0085', r == '\u2028', r == '\u2029':
			return line, column, fmt.Sprintf("contains the control character %U", r)
		}
		column++
		blank = blank && strings.ContainsRune(" \t\r\n", r)
		if r == '\n' {
			if !blank {
				empty = 0
			} else if empty++; empty > maxEmptyLines {
				return line, 1, fmt.Sprintf("contains more than %d consecutive empty lines", maxEmptyLines)
			}
			line, column, blank = line+1, 1, true
		}
		text = text[size:]
	}
	return 0, 0, ""
}

// findUnsupportedSyntax returns the first token that a configuration may not use, and the error
// message. It also rejects structures that would make the parser recurse too deeply.
func findUnsupportedSyntax(tokens token.Tokens) (*token.Token, string) {
	flow, dashes, line := 0, 0, 0
	tooMany := func(tk *token.Token, n int) (*token.Token, string) {
		return tk, fmt.Sprintf("is entry %d of a mapping or list, expected at most %d: split it into several files and include them", n, maxEntries)
	}
	var entries [maxDepth + 2]int // number of entries in each open flow collection
	var keys [maxIndent + 1]int   // number of keys by column, since the last key further left
	for _, tk := range tokens {
		p := tk.Position
		if p.Line != line {
			line, dashes = p.Line, 0
		}
		switch tk.Type {
		case token.AnchorType, token.AliasType:
			return tk, "anchors and aliases (& and *) are not supported: repeat the value (or put a text in quotes)"
		case token.MergeKeyType:
			return tk, "merge keys (<<) are not supported: repeat the keys"
		case token.TagType:
			return tk, "tags (!) are not supported: remove the tag (or put a text in quotes)"
		case token.MappingKeyType:
			return tk, "explicit keys (?) are not supported: use KEY: VALUE"
		case token.DirectiveType:
			return tk, "directives (%) are not supported"
		case token.MappingStartType, token.SequenceStartType:
			flow++
			entries[min(flow, maxDepth+1)] = 1
		case token.MappingEndType, token.SequenceEndType:
			flow = max(flow-1, 0) // the parser reports a bracket that closes nothing
		case token.CollectEntryType: // a comma, maybe after the last entry
			if at := min(flow, maxDepth+1); !endsFlow(tk.NextType()) {
				entries[at]++
				if entries[at] > maxEntries {
					return tooMany(tk, entries[at])
				}
			}
		case token.SequenceEntryType:
			dashes++
		}
		key := tk.NextType() == token.MappingValueType
		block := flow == 0 && (key || tk.Type == token.SequenceEntryType)
		if max(flow, dashes) > maxDepth || block && p.Column > maxIndent {
			return tk, fmt.Sprintf("is nested too deeply (at most %d levels)", maxDepth)
		}
		if key && len(tk.Value) > maxKeyLength {
			return tk, fmt.Sprintf("the key is longer than %d characters", maxKeyLength)
		}
		if block {
			column := min(max(p.Column, 0), maxIndent)
			clear(keys[column+1:])
			keys[column]++
			if keys[column] > maxEntries {
				return tooMany(tk, keys[column])
			}
		}
	}
	return nil, ""
}

func endsFlow(t token.Type) bool { return t == token.SequenceEndType || t == token.MappingEndType }

// convert fills n from a syntax tree.
func (d *decoder) convert(f *file, n *yamlNode, from ast.Node, depth int) {
	n.at = startOf(f, from)
	if depth > maxDepth {
		d.errorf(n, "is nested too deeply (at most %d levels)", maxDepth)
		return
	}
	switch v := from.(type) {
	case *ast.NullNode:
		n.kind = null
	case *ast.MappingNode:
		n.kind = mapping
		for _, value := range v.Values {
			d.convertField(f, n, value, depth)
		}
	case *ast.MappingValueNode:
		n.kind = mapping
		d.convertField(f, n, v, depth)
	case *ast.SequenceNode:
		n.kind = list
		for i, item := range v.Values {
			m := &yamlNode{parent: n, name: fmt.Sprintf("[%d]", i), at: n.at}
			if item != nil {
				d.convert(f, m, item, depth+1)
				if item.GetToken().Type == token.ImplicitNullType { // its own position can be outside of the line
					dash := v.Entries[i].Start.Position
					m.at = position{f, dash.Line, max(1, dash.Column)}
				}
			}
			n.items = append(n.items, m)
		}
	case *ast.StringNode:
		n.kind, n.text = scalar, v.Value
		n.quoted = v.Token.Type == token.SingleQuoteType || v.Token.Type == token.DoubleQuoteType
	case *ast.LiteralNode:
		n.kind, n.text, n.quoted = scalar, v.Value.Value, true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode:
		n.kind, n.text = scalar, from.GetToken().Value
	default:
		d.errorf(n, "this YAML feature (%s) is not supported", from.Type())
	}
}

// startOf returns the position of a value. For a block mapping, goccy reports the first colon;
// users expect the first key.
func startOf(f *file, from ast.Node) position {
	tk := from.GetToken()
	switch v := from.(type) {
	case *ast.MappingNode:
		if !v.IsFlowStyle && len(v.Values) > 0 {
			tk = v.Values[0].Key.GetToken()
		}
	case *ast.MappingValueNode:
		tk = v.Key.GetToken()
	}
	return position{f, tk.Position.Line, max(1, tk.Position.Column)}
}

func (d *decoder) convertField(f *file, n *yamlNode, from *ast.MappingValueNode, depth int) {
	tk := from.Key.GetToken()
	at := position{f, tk.Position.Line, max(1, tk.Position.Column)}
	key := tk.Value
	value := &yamlNode{parent: n, name: key, at: at}
	if from.Value != nil {
		d.convert(f, value, from.Value, depth+1)
	}
	if value.kind == null {
		value.at = at // goccy has no position for an implied null
	}
	n.fields = append(n.fields, field{key: key, at: at, value: value})
}
