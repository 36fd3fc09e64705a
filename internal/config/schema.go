package config

import (
	"encoding/json"
	"maps"
	"slices"
)

// Schema returns a JSON Schema of the main file and of included files. reference is the text of
// docs/config.md, which provides descriptions and defaults.
//
// The reader describes itself. It runs on samples instead of a file: each key gets an empty scalar,
// a list and a mapping, and the function that reads a sample records the form that it accepts.
// The errors about the samples are ignored.
func Schema(reference string) json.Marshaler {
	all := new(shape)
	l := newLoader(Options{Getenv: func(string) string { return "" }})
	s := &Settings{steeredNames: make(map[string]steeredName), fileNames: make(map[string]position)}
	(&settingsReader{decoder: &l.decoder, opt: l.opt, s: s}).readAll(&yamlNode{kind: mapping, shape: all})

	root := all.mapping()
	for _, section := range root.Properties {
		section.mapping().Required = nil // another file can have the rest of a section
	}
	service := root.Properties["services"].mapping().Others.(*shape).mapping()
	defaults := &form{Type: "object", Properties: maps.Clone(service.Properties), Others: false}
	maps.DeleteFunc(defaults.Properties, func(key string, _ *shape) bool { return slices.Contains(notDefaults, key) })
	root.Properties["defaults"].forms = []*form{defaults}
	defaults.requireNothing()
	service.Required = slices.DeleteFunc(service.Required, func(key string) bool { return defaults.Properties[key] != nil })

	all.annotate(parseReference(reference))
	root.Type = []string{"object", "null"} // an included file can be empty
	// Editors support later drafts only in part.
	root.Draft, root.Title = "http://json-schema.org/draft-07/schema#", "Configuration of Pharos"
	return all
}

// shape has the forms of a value. Without any, all values are valid.
type shape struct {
	forms []*form
	row   string // of its key in docs/config.md, such as "check.http.url"
	notes
}

// notes are the keywords that help the author of a file, and validate nothing.
type notes struct {
	Description string `json:"description,omitempty"`
	Default     any    `json:"default,omitempty"`
}

// form is one way to write a value, in the keywords of JSON Schema.
type form struct {
	Draft string `json:"$schema,omitempty"`
	Title string `json:"title,omitempty"`
	notes
	AnyOf      []*form           `json:"anyOf,omitempty"`
	Type       any               `json:"type,omitempty"` // a name, or a list of names
	Enum       []string          `json:"enum,omitempty"`
	Pattern    string            `json:"pattern,omitempty"`
	Minimum    *int              `json:"minimum,omitempty"`
	Maximum    *int              `json:"maximum,omitempty"`
	Items      *shape            `json:"items,omitempty"`
	Properties map[string]*shape `json:"properties,omitempty"`
	Required   []string          `json:"required,omitempty"`
	Others     any               `json:"additionalProperties,omitempty"` // false, or a *shape
}

// Forms of scalars. The reader takes a number or true as a text, as in [/bin/sleep, 5]. Names and
// paths omit booleans, which editors would offer for each of them.
var (
	textForm     = form{Type: []string{"string", "number", "boolean"}}
	nameForm     = form{Type: []string{"string", "number"}}
	stringForm   = form{Type: "string"}
	booleanForm  = form{Type: "boolean"}
	durationForm = form{Type: "string", Pattern: `^([0-9][0-9.]*(ms|s|m|h|d))+$`}
	percentForm  = form{Type: "string", Pattern: "%$"}
)

func wordsForm(words ...string) form { return form{Type: "string", Enum: words} }

// MarshalJSON returns the JSON Schema of the value.
func (s *shape) MarshalJSON() ([]byte, error) {
	f := form{AnyOf: s.forms}
	if len(s.forms) == 1 {
		f = *s.forms[0]
	}
	f.notes = s.notes
	return json.Marshal(f)
}

// mapping returns the form for mappings, or an unused form if there is none.
func (s *shape) mapping() *form {
	if i := slices.IndexFunc(s.forms, func(f *form) bool { return f.Type == "object" }); i >= 0 {
		return s.forms[i]
	}
	return new(form)
}

// requireNothing makes all keys optional, except in lists. The section defaults completes mappings.
func (f *form) requireNothing() {
	f.Required = nil
	for _, s := range f.Properties {
		s.mapping().requireNothing()
	}
}

// accepts records a form of scalars if n is the sample of a scalar, and reports whether it is.
// A reader must call it for values that it does not pass to another reader.
func (n *yamlNode) accepts(f form) bool {
	if n.shape == nil || n.kind != scalar {
		return false
	}
	n.shape.forms = append(n.shape.forms, &f)
	return true
}

// samples returns a sample of each kind for a value in n.
func (n *yamlNode) samples(name string, s *shape) []*yamlNode {
	return []*yamlNode{
		{kind: mapping, parent: n, name: name, shape: s},
		{kind: scalar, parent: n, name: name, shape: s},
		{kind: list, parent: n, name: name, shape: s, items: []*yamlNode{{}}}, // some readers skip an empty list
	}
}

// sampleItems fills the sample of a list. It does nothing with other nodes.
func (n *yamlNode) sampleItems() {
	if n.shape != nil && n.kind == list {
		f := &form{Type: "array", Items: new(shape)}
		n.shape.forms, n.items = append(n.shape.forms, f), n.samples("[0]", f.Items)
	}
}

// sampleEntries fills the sample of a mapping whose keys are free. It does nothing with other nodes.
func (n *yamlNode) sampleEntries() {
	if n.shape == nil {
		return
	}
	entry := new(shape)
	n.shape.forms = append(n.shape.forms, &form{Type: "object", Others: entry})
	for _, v := range n.samples("NAME", entry) {
		n.fields = append(n.fields, field{key: v.name, value: v})
	}
}

// sampleKeys records the keys of the sample of a mapping, and passes samples to their readers.
func (n *yamlNode) sampleKeys(schema string, keys []key) {
	f := &form{Type: "object", Properties: make(map[string]*shape), Others: false}
	n.shape.forms, n.fields = append(n.shape.forms, f), nil
	for _, k := range keys {
		f.Properties[k.name] = &shape{row: rowName(schema, k.name)}
		if k.required {
			f.Required = append(f.Required, k.name)
		}
		samples := n.samples(k.name, f.Properties[k.name])
		n.fields = append(n.fields, field{key: k.name, value: samples[0]})
		for _, v := range samples {
			k.read(v)
		}
	}
}
