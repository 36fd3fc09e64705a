package testkit

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
)

// Release returns the version whose formats this run of the tests records, or "". See CONTRIBUTING.md.
func Release() string { return os.Getenv("PHAROS_RELEASE") }

// Frozen returns the content of a file in testdata that a release has written. While a release is
// recorded, create makes a missing file. An existing file is never replaced.
func Frozen(t TB, name string, create func() []byte) []byte {
	t.Helper()
	path := filepath.Join("testdata", name)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && Release() != "" {
		data = create()
		err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644))
	}
	must(t, err)
	return data
}

// KeepsFields fails the test if a JSON field that a release has stored or sent is gone, or has
// another type. The keys of values name the formats.
func KeepsFields(t TB, values map[string]any) {
	t.Helper()
	var now []string
	for name, v := range values {
		now = append(now, jsonFields(name, reflect.TypeOf(v), nil)...)
	}
	slices.Sort(now)
	if Release() != "" {
		Frozen(t, "fields-"+Release()+".txt", func() []byte { return []byte(strings.Join(now, "\n") + "\n") })
	}
	files, _ := filepath.Glob("testdata/fields-*.txt") // the pattern is valid
	if len(files) == 0 {
		t.Fatalf("found no testdata/fields-VERSION.txt")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		for line := range strings.Lines(string(text)) {
			if line = strings.TrimSpace(line); !slices.Contains(now, line) {
				t.Fatalf("%s: the field %q is gone: see Compatibility in CONTRIBUTING.md", file, line)
			}
		}
	}
}

// jsonFields returns a line with the path and the type of each value in the JSON of a type.
func jsonFields(path string, t reflect.Type, parents []reflect.Type) (lines []string) {
	switch p := reflect.PointerTo(t); {
	case p.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return []string{path + " string"}
	case p.Implements(reflect.TypeFor[json.Marshaler]()), slices.Contains(parents, t):
		return []string{path + " any"}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return jsonFields(path, t.Elem(), parents)
	case reflect.Slice, reflect.Array:
		return jsonFields(path+"[]", t.Elem(), parents)
	case reflect.Map:
		return jsonFields(path+".*", t.Elem(), parents)
	case reflect.Struct:
		for f := range t.Fields() {
			switch name, _, _ := strings.Cut(f.Tag.Get("json"), ","); {
			case f.Anonymous && name == "":
				lines = append(lines, jsonFields(path, f.Type, append(parents, t))...)
			case f.IsExported() && name != "-":
				lines = append(lines, jsonFields(path+"."+cmp.Or(name, f.Name), f.Type, append(parents, t))...)
			}
		}
		return lines
	}
	return []string{path + " " + t.Kind().String()}
}
