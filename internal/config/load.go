package config

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// Limits for all files of a configuration together.
const (
	maxFiles = 2000
	maxSize  = 32 << 20
)

// Load reads the configuration at path with all included files. The error is of type
// policy.Problems and lists all errors. Warnings can be returned with or without an error.
func Load(path string, opt Options) (*Settings, policy.Problems, error) {
	l := newLoader(opt)
	s := l.load(path)
	warnings := sortFindings(l.warnings)
	if len(l.errors) > 0 {
		return nil, warnings, sortFindings(l.errors)
	}
	return s, warnings, nil
}

// Zones returns the zones of a configuration that may have errors, so that errors in zone files are
// reported in the same run.
func Zones(path string, opt Options) []zones.Spec {
	if s := newLoader(opt).load(path); s != nil {
		return s.Zones
	}
	return nil
}

func newLoader(opt Options) *loader {
	if opt.Getenv == nil {
		opt.Getenv = os.Getenv
	}
	if opt.Hostname == "" {
		opt.Hostname, _ = os.Hostname() // without it, the node needs another source of its name
	}
	return &loader{keys: make(map[string]bool), affected: make(map[finding][]string), opt: opt}
}

// loader reads the files of a configuration.
type loader struct {
	decoder
	opt   Options
	fsys  fs.FS
	dir   string // directory of the main file, for relative paths in the settings
	files []*file
	size  int
}

// mergedTree returns the tree of the main file with all included files; nil if one can't be read.
func (l *loader) mergedTree(path string) *yamlNode {
	name, base, err := l.open(path)
	if err != nil {
		l.errors = append(l.errors, finding{text: err.Error()})
		return nil
	}
	root := l.readTree(name, path)
	if root == nil {
		return nil
	}
	if root.kind != mapping {
		l.expectedFile(root, "a mapping with node, dns, services ...")
		return nil
	}
	l.include(root, base, filepath.Dir(path))
	if len(l.errors) > 0 {
		return nil // keys of an unreadable file must not be reported as missing
	}
	l.removeDuplicates(root)
	return root
}

func (l *loader) load(path string) *Settings {
	root := l.mergedTree(path)
	if root == nil {
		return nil
	}
	s := &Settings{Path: path, steeredNames: make(map[string]steeredName), fileNames: make(map[string]position), digest: digest(root)}
	for _, f := range l.files {
		s.Files = append(s.Files, f.name)
		s.Texts = append(s.Texts, f.content)
	}
	r := &settingsReader{decoder: &l.decoder, opt: l.opt, dir: l.dir, s: s}
	r.readAll(root)
	l.nameServices(l.errors)
	l.nameServices(l.warnings)
	return s
}

// open selects the file system. It returns the name of path in l.fsys, and its directory there.
func (l *loader) open(path string) (name, base string, err error) {
	if l.opt.FS != nil {
		l.fsys = l.opt.FS
		name = strings.TrimPrefix(filepath.ToSlash(filepath.Clean(path)), "/")
		l.dir = filepath.Dir(path)
		return name, filepath.ToSlash(filepath.Dir(name)), nil
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", "", fmt.Errorf("%s: %w", path, err)
	}
	l.fsys, l.dir = os.DirFS("/"), filepath.Dir(abs)
	name = strings.TrimPrefix(filepath.ToSlash(abs), "/")
	return name, filepath.ToSlash(filepath.Dir(name)), nil
}

// readTree parses a file. shown is its name in messages.
func (l *loader) readTree(name, shown string) *yamlNode {
	f := &file{name: shown, order: len(l.files)}
	l.files = append(l.files, f)
	text, err := l.readFile(name)
	if err != nil {
		l.errors = append(l.errors, finding{position{file: f}, err.Error()})
		return nil
	}
	f.content = text
	return l.parse(f, text)
}

func (l *loader) readFile(name string) ([]byte, error) {
	// Reading a FIFO would block the reload until another process writes to it.
	if st, err := fs.Stat(l.fsys, name); err == nil && !st.Mode().IsRegular() && !st.IsDir() {
		return nil, errors.New("can't be read: expected a regular file")
	}
	in, err := l.fsys.Open(name)
	if err != nil {
		return nil, readError(err)
	}
	defer in.Close()
	text, err := io.ReadAll(io.LimitReader(in, maxFileSize+1))
	if err != nil {
		return nil, readError(err)
	}
	l.size += len(text)
	if l.size > maxSize {
		return nil, fmt.Errorf("makes the configuration larger than %d MiB", maxSize>>20)
	}
	return text, nil
}

// readError removes the operation and the path from err, because the message already has them.
func readError(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		err = p.Err
	}
	return fmt.Errorf("can't be read: %w", err)
}

// include reads the files that the main file includes, and merges them into root.
func (l *loader) include(root *yamlNode, base, shownBase string) {
	at := root.get("include")
	if at == nil {
		return
	}
	root.fields = slices.DeleteFunc(root.fields, func(f field) bool { return f.key == "include" })
	seen := map[string]bool{}
	l.eachItem(at, "file names or patterns such as services.d/*.yaml", true, func(n *yamlNode) {
		var pattern string
		l.text(&pattern)(n)
		if pattern == "" {
			return
		}
		names, err := l.glob(base, pattern)
		if err != nil {
			l.errorf(n, "found %s: %v", n.describe(), err)
			return
		}
		if len(names) == 0 {
			l.warnf(n, "no file matches %s", n.describe())
		}
		for _, name := range names {
			if seen[name] {
				continue
			}
			seen[name] = true
			if len(l.files) >= maxFiles {
				l.errorf(n, "includes more than %d files", maxFiles)
				return
			}
			l.merge(root, l.readTree(name, displayName(base, shownBase, name)))
		}
	})
}

// glob returns the files that match a pattern, in alphabetical order.
func (l *loader) glob(base, pattern string) ([]string, error) {
	full := filepath.ToSlash(filepath.Join(base, filepath.FromSlash(pattern)))
	if filepath.IsAbs(pattern) {
		full = strings.TrimPrefix(filepath.ToSlash(filepath.Clean(pattern)), "/")
	}
	names, err := fs.Glob(l.fsys, full)
	if err != nil {
		return nil, errors.New("expected a file name or a pattern such as services.d/*.yaml")
	}
	if len(names) == 0 && !strings.ContainsAny(pattern, `*?[\`) {
		return nil, errors.New("no such file")
	}
	return names, nil
}

// displayName returns a file name relative to the path that the user gave.
func displayName(base, shownBase, name string) string {
	rel, err := filepath.Rel(base, name)
	if err != nil || strings.HasPrefix(rel, "..") {
		return "/" + name
	}
	return filepath.Join(shownBase, rel)
}

// expectedFile reports a file of the wrong form. It does not quote a text: the file may be a key
// that a pattern of include has matched.
func (l *loader) expectedFile(root *yamlNode, form string) {
	if root.kind == scalar {
		l.errorf(root, "found a text, expected %s", form)
		return
	}
	l.expected(root, form)
}

// merge adds an included file to root. It combines the entries of equal sections, but not equal
// entries: removeDuplicates reports these.
func (l *loader) merge(root, from *yamlNode) {
	if from == nil || from.kind == null {
		return
	}
	if from.kind != mapping {
		l.expectedFile(from, "a mapping with services, sites ...")
		return
	}
	for _, f := range from.fields {
		if f.key == "include" {
			l.errors = append(l.errors, finding{f.at, "include is only allowed in the main file"})
			continue
		}
		have := root.get(f.key)
		if have == nil || have.kind != mapping || f.value.kind != mapping {
			f.value.parent = root
			root.fields = append(root.fields, f)
			continue
		}
		mergeSection(have, f.value, f.key)
	}
}

// mergeSection adds the entries of a section. The items of dns.zones are appended to the existing
// list.
func mergeSection(have, from *yamlNode, section string) {
	for _, f := range from.fields {
		if section == "dns" && f.key == "zones" && f.value.kind == list {
			if zones := have.get(f.key); zones != nil && zones.kind == list {
				for _, item := range f.value.items {
					item.parent, item.name = zones, fmt.Sprintf("[%d]", len(zones.items))
					zones.items = append(zones.items, item)
				}
				continue
			}
		}
		f.value.parent = have
		have.fields = append(have.fields, f)
	}
}

// removeDuplicates reports each repeated key of a mapping with both positions, and keeps the first.
func (l *loader) removeDuplicates(root *yamlNode) {
	root.walk(func(n *yamlNode) {
		if len(n.fields) < 2 {
			return
		}
		first := make(map[string]position, len(n.fields))
		kept := n.fields[:0]
		for _, f := range n.fields {
			if at, twice := first[f.key]; twice {
				l.errors = append(l.errors, finding{f.at, withPath(f.value, "is already defined at "+at.String())})
				continue
			}
			first[f.key] = f.at
			kept = append(kept, f)
		}
		n.fields = kept
	})
}

// digest returns a hash of all values in their order, except the section node.
func digest(root *yamlNode) [32]byte {
	h := sha256.New()
	var write func(n *yamlNode)
	write = func(n *yamlNode) {
		fmt.Fprintf(h, "(%d %q", n.kind, n.text)
		for _, m := range n.items {
			write(m)
		}
		for _, f := range n.fields {
			if n == root && f.key == "node" {
				continue
			}
			fmt.Fprintf(h, " %q:", f.key)
			write(f.value)
		}
		io.WriteString(h, ")")
	}
	write(root)
	return [32]byte(h.Sum(nil))
}
