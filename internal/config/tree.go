package config

import (
	"slices"
	"strconv"
	"strings"
)

type kind uint8

const (
	null kind = iota
	scalar
	list
	mapping
)

// yamlNode is a value with its position. Unlike goccy's syntax tree, it has no differences in
// style, and the values of all files are merged.
type yamlNode struct {
	kind   kind
	at     position
	parent *yamlNode // nil for the root
	name   string    // key in the parent mapping, or "[2]" in a list
	text   string    // value of a scalar
	quoted bool      // whether the scalar is quoted or a block, and therefore always a text
	items  []*yamlNode
	fields []field
	shape  *shape // only in the samples of Schema: collects the accepted forms

	// Only in a copy from the section defaults:
	origin  *yamlNode // the original
	service string    // the service that has the copy
}

// field is a key of a mapping with its value.
type field struct {
	key   string
	at    position // position of the key
	value *yamlNode
}

// get returns the value of a key, or nil if it is missing.
func (n *yamlNode) get(key string) *yamlNode {
	if n == nil {
		return nil
	}
	for i := range n.fields {
		if n.fields[i].key == key {
			return n.fields[i].value
		}
	}
	return nil
}

// has reports whether n has a key.
func (n *yamlNode) has(key string) bool { return n.get(key) != nil }

// textOf returns the text of a key, or "" if it is missing.
func (n *yamlNode) textOf(key string) string {
	if v := n.get(key); v != nil {
		return v.text
	}
	return ""
}

// addMapping adds an empty mapping to n, with the position of n, and returns it.
func (n *yamlNode) addMapping(key string) *yamlNode {
	return n.add(key, &yamlNode{kind: mapping})
}

// addText adds a text to n, with the position of n.
func (n *yamlNode) addText(key, text string) { n.add(key, &yamlNode{kind: scalar, text: text}) }

func (n *yamlNode) add(key string, value *yamlNode) *yamlNode {
	value.parent, value.name, value.at = n, key, n.at
	n.fields = append(n.fields, field{key, n.at, value})
	return value
}

// path returns the path from the root: services.shop.endpoints[0].address.
func (n *yamlNode) path() string {
	var names []string
	for m := n; m != nil && m.parent != nil; m = m.parent {
		names = append(names, m.name)
	}
	var b strings.Builder
	for _, name := range slices.Backward(names) {
		if b.Len() > 0 && !strings.HasPrefix(name, "[") {
			b.WriteByte('.')
		}
		b.WriteString(name)
	}
	return b.String()
}

// describe returns the value for a message.
func (n *yamlNode) describe() string {
	switch n.kind {
	case null:
		return "nothing"
	case list:
		return "a list"
	case mapping:
		return "a mapping"
	}
	if n.quoted {
		return strconv.Quote(abbreviate(n.text))
	}
	return abbreviate(n.text)
}

// abbreviate returns a text in a form that fits on one line of a message.
func abbreviate(s string) string {
	const most = 60
	if r := []rune(s); len(r) > most {
		s = string(r[:most]) + "..."
	}
	return strings.Map(func(r rune) rune {
		if !strconv.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
}

// walk calls f for n and all nodes below it.
func (n *yamlNode) walk(f func(*yamlNode)) {
	f(n)
	for _, m := range n.items {
		m.walk(f)
	}
	for i := range n.fields {
		n.fields[i].value.walk(f)
	}
}

// itemsOf returns the items of a list, or nil if n is nil.
func (n *yamlNode) itemsOf() []*yamlNode {
	if n == nil {
		return nil
	}
	return n.items
}
