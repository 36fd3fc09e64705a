package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy/words"
)

// decodeFunc reads the value of a node into a variable, or reports an error.
type decodeFunc func(*yamlNode)

// key is a key of a mapping.
type key struct {
	name     string
	required bool
	read     decodeFunc
}

func optional(name string, read decodeFunc) key { return key{name: name, read: read} }

func required(name string, read decodeFunc) key { return key{name: name, required: true, read: read} }

// decoder reads values from a YAML tree. It collects errors instead of stopping at the first.
type decoder struct {
	errors   []finding
	warnings []finding
	keys     map[string]bool // accepted keys, such as "check.http.url"; a test compares docs/config.md

	affected map[finding][]string // services of each finding about a default
}

// errorf reports an error at the position of n.
func (d *decoder) errorf(n *yamlNode, format string, args ...any) {
	d.errors = append(d.errors, d.newFinding(n, fmt.Sprintf(format, args...)))
}

// warnf reports a warning at the position of n.
func (d *decoder) warnf(n *yamlNode, format string, args ...any) {
	d.warnings = append(d.warnings, d.newFinding(n, fmt.Sprintf(format, args...)))
}

// newFinding returns a finding about n. If n is a default, it records the service.
func (d *decoder) newFinding(n *yamlNode, text string) finding {
	f := finding{n.at, withPath(n, text)}
	if services := d.affected[f]; n.origin != nil && (services == nil || services[len(services)-1] != n.service) {
		d.affected[f] = append(services, n.service)
	}
	return f
}

func withPath(n *yamlNode, text string) string {
	if p := n.path(); p != "" {
		return abbreviate(p) + ": " + text
	}
	return text
}

// expected reports that n has another value than expected.
func (d *decoder) expected(n *yamlNode, form string) {
	d.errorf(n, "found %s, expected %s", n.describe(), form)
}

// knows reports whether the configuration defines a name. If not, it adds an error.
func (d *decoder) knows(n *yamlNode, object, name string, names []string) bool {
	if !slices.Contains(names, name) {
		d.errorf(n, "%s", unknownNameText(object, name, names))
		return false
	}
	return true
}

// reject reports the value of a key that is not allowed here.
func (d *decoder) reject(n *yamlNode, key string, is bool, format string, args ...any) {
	if v := n.get(key); v != nil && is {
		d.errorf(v, format, args...)
	}
}

func unknownNameText(object, found string, names []string) string {
	text := fmt.Sprintf("unknown %s %q", object, abbreviate(found))
	if w := words.Suggest(found, names); w != "" {
		return text + fmt.Sprintf(": did you mean %q?", w)
	}
	if len(names) == 0 {
		return text + ": none is configured"
	}
	return text + ": expected " + orList(names)
}

// orList returns "a, b or c", or only the first names of a long list.
func orList(names []string) string {
	const most = 24
	if len(names) > most {
		return strings.Join(names[:most], ", ") + " ..."
	}
	return words.Or(names)
}

// object reads a mapping with fixed keys, in the order of keys. schema is the name of the mapping
// in docs/config.md. It returns false if n is not a mapping.
func (d *decoder) object(n *yamlNode, schema string, keys ...key) bool {
	names := make([]string, len(keys))
	for i, k := range keys {
		names[i] = k.name
		d.keys[rowName(schema, k.name)] = true
	}
	if n.kind != mapping {
		d.expected(n, "a mapping with "+words.And(names))
		return false
	}
	if n.shape != nil {
		n.sampleKeys(schema, keys)
		return true
	}
	for _, k := range keys {
		v := n.get(k.name)
		switch {
		case v == nil && misspelled(n, k.name, names): // reported below as an unknown key
		case v == nil && k.required:
			d.errorf(n, "%q is missing", k.name)
		case v == nil:
		case v.kind == null:
			d.errorf(v, "has no value")
		default:
			k.read(v)
		}
	}
	for _, f := range n.fields {
		if !slices.Contains(names, f.key) {
			// The parent is not n if the key is a default.
			d.errors = append(d.errors, finding{f.at, withPath(f.value.parent, unknownNameText("key", f.key, names))})
		}
	}
	return true
}

// misspelled reports whether n has a misspelled form of the missing key name. The method object
// reports that as an unknown key, so a second error would only confuse. names are all keys that n
// accepts.
func misspelled(n *yamlNode, name string, names []string) bool {
	return !n.has(name) && slices.ContainsFunc(n.fields, func(f field) bool {
		return !slices.Contains(names, f.key) && words.Suggest(f.key, names) == name
	})
}

// eachNamed calls read for each entry of a mapping whose keys are names of objects, such as
// services. It reports invalid names and returns false if n is not a mapping.
func (d *decoder) eachNamed(n *yamlNode, object string, read func(name string, value *yamlNode)) bool {
	if n.kind != mapping {
		d.expected(n, "a mapping of "+object+" names")
		return false
	}
	n.sampleEntries()
	for _, f := range n.fields {
		if reason := nameProblem(f.key); reason != "" {
			d.errors = append(d.errors, finding{f.at, withPath(n, fmt.Sprintf("%q is not a valid %s name: %s", abbreviate(f.key), object, reason))})
			continue
		}
		if f.value.kind == null {
			d.errorf(f.value, "has no value")
			continue
		}
		read(f.key, f.value)
	}
	return true
}

// nameProblem returns the reason why s is not a valid name, or "" if it is valid. A name must fit
// in a command (drain endpoint/SERVICE/SITE), in the label of a metric and in a file name.
func nameProblem(s string) string {
	const longest = 63
	if s == "" {
		return "it is empty"
	}
	if len(s) > longest {
		return fmt.Sprintf("it is longer than %d characters", longest)
	}
	for i, r := range s {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		case i > 0 && strings.ContainsRune("-_.", r):
		default:
			return fmt.Sprintf("expected letters, digits, - _ . (and a letter or digit first), found %q", r)
		}
	}
	return ""
}

// eachItem calls read for each item of a list. With single set, a value without brackets counts
// as a list.
func (d *decoder) eachItem(n *yamlNode, items string, single bool, read decodeFunc) {
	n.sampleItems()
	switch {
	case n.kind == list && len(n.items) == 0:
		d.errorf(n, "the list is empty, expected %s", items)
	case n.kind == list:
		for _, item := range n.items {
			if item.kind == null {
				d.errorf(item, "has no value")
				continue
			}
			read(item)
		}
	case single:
		read(n)
	default:
		d.expected(n, "a list of "+items)
	}
}
