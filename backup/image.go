package backup

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Dependency is a file that an image of a virtual machine needs, but that is not in its recovery point.
type Dependency struct {
	Image string `json:"image"` // relative to the source
	Needs string `json:"needs"` // as the image names it
}

// DependencyText describes the first dependency of a recovery point. It is empty if there is none.
func (p Point) DependencyText() string {
	if len(p.Dependencies) == 0 {
		return ""
	}
	text := fmt.Sprintf("the image %s needs %q, which is not in the source", p.Dependencies[0].Image, p.Dependencies[0].Needs)
	if more := len(p.Dependencies) - 1; more > 0 {
		text += fmt.Sprintf(" (and %d more)", more)
	}
	return text
}

// images finds the dependencies of the images in a source. It inspects only files that a backup reads anyway, and the
// images of the last recovery point that had dependencies.
type images struct {
	source Source

	mu    sync.Mutex // guards found
	found []Dependency
}

// inspect notes the dependencies of a file at a path in the recovery point.
func (m *images) inspect(image string, f io.ReaderAt) {
	for _, name := range neededFiles(f) {
		if !m.contains(filepath.Join(m.folder(), image), name) {
			m.mu.Lock()
			m.found = append(m.found, Dependency{image, name})
			m.mu.Unlock()
		}
	}
}

// folder returns the folder to which the paths in the recovery point are relative.
func (m *images) folder() string {
	if m.source.info.IsDir() {
		return m.source.path
	}
	return filepath.Dir(m.source.path)
}

// contains reports whether a name in an image leads to a regular file of the source.
func (m *images) contains(image, name string) bool {
	if !filepath.IsAbs(name) {
		name = filepath.Dir(image) + "/" + name // Join would remove ".." after a symbolic link
	}
	root, errRoot := realPath(m.source.path)
	path, errPath := realPath(name)
	info, err := os.Stat(path)
	return cmp.Or(errRoot, errPath, err) == nil && info.Mode().IsRegular() && strings.HasPrefix(path, strings.TrimSuffix(root, "/")+"/")
}

func realPath(path string) (string, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}

// dependencies returns the first dependencies after a backup. The earlier recovery points begin with the latest.
func (m *images) dependencies(earlier []Point) []Dependency {
	const most = 100
	var former []Dependency
	if len(earlier) > 0 {
		former = earlier[0].Dependencies
	}
	for _, d := range former {
		m.inspectAgain(d.Image)
	}
	slices.SortFunc(m.found, func(a, b Dependency) int { return cmp.Or(cmp.Compare(a.Image, b.Image), cmp.Compare(a.Needs, b.Needs)) })
	all := slices.Compact(m.found)
	return all[:min(len(all), most)]
}

// inspectAgain notes the dependencies of an image that the backup may have skipped.
func (m *images) inspectAgain(image string) {
	h, err := openRegular(m.folder(), image)
	if err != nil {
		return // it is no longer in the source
	}
	defer h.close()
	if f, err := h.reader(); err == nil {
		m.inspect(image, f)
		_ = f.Close()
	}
}

// longestName is the limit of qcow2 for the name of a backing file.
const longestName = 1023

// Lines of a VMDK descriptor that name other files.
var (
	vmdkParent = regexp.MustCompile(`(?m)^parentFileNameHint *= *"([^"\n]+)"`)
	vmdkExtent = regexp.MustCompile(`(?m)^(?:RW|RDONLY) +\d+ +\w+ +"([^"\n]+)"`)
)

// neededFiles returns the names of the other files that an image consists of, or nil if f is no image. The content is not
// trusted: a guest can write any header to a raw image.
func neededFiles(f io.ReaderAt) []string {
	const longestDescriptor, sector = 1 << 16, 512
	switch head := readAt(f, 0, 104); {
	case len(head) == 104 && bytes.HasPrefix(head, []byte("QFI\xfb")):
		return qcowFiles(f, head)
	case len(head) == 104 && bytes.HasPrefix(head, []byte("KDMV")): // its descriptor names the file itself as the extent
		return captures(vmdkParent, readAt(f, binary.LittleEndian.Uint64(head[28:])*sector, longestDescriptor))
	case bytes.HasPrefix(head, []byte("# Disk DescriptorFile")):
		text := readAt(f, 0, longestDescriptor)
		return append(captures(vmdkParent, text), captures(vmdkExtent, text)...)
	}
	return nil
}

// qcowFiles returns the backing file and the external data file. See docs/interop/qcow2.txt of QEMU.
func qcowFiles(f io.ReaderAt, head []byte) (names []string) {
	const mostExtensions, externalData, dataFileName = 32, 1 << 2, 0x44415441
	order := binary.BigEndian
	add := func(offset uint64, size uint32) {
		if name := readAt(f, offset, min(size, longestName)); offset > 0 && len(name) > 0 {
			names = append(names, string(name))
		}
	}
	add(order.Uint64(head[8:]), order.Uint32(head[16:]))
	if version := order.Uint32(head[4:]); version < 3 || order.Uint64(head[72:])&externalData == 0 {
		return names
	}
	offset := uint64(order.Uint32(head[100:]))
	for range mostExtensions {
		extension := readAt(f, offset, 8)
		if len(extension) < 8 || order.Uint32(extension) == 0 {
			break
		}
		size := order.Uint32(extension[4:])
		if order.Uint32(extension) == dataFileName {
			add(offset+8, size)
		}
		offset += 8 + (uint64(size)+7)&^7
	}
	return names
}

// readAt returns the bytes that can be read. The backup itself reports errors.
func readAt(f io.ReaderAt, offset uint64, size uint32) []byte {
	data := make([]byte, size)
	n, _ := f.ReadAt(data, int64(offset))
	return data[:n]
}

func captures(pattern *regexp.Regexp, text []byte) (all []string) {
	for _, match := range pattern.FindAllSubmatch(text, -1) {
		all = append(all, string(match[1][:min(len(match[1]), longestName)]))
	}
	return all
}
