package backup

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// qcow2 returns the beginning of an image of version 3.
func qcow2(backing, data string) []byte {
	image, order := make([]byte, 4096), binary.BigEndian
	copy(image, "QFI\xfb\x00\x00\x00\x03")
	order.PutUint32(image[100:], 112)
	copy(image[112:], "\xe2\x79\x2a\xca\x00\x00\x00\x05qcow2") // the format of the backing file
	if backing != "" {
		order.PutUint64(image[8:], 2048)
		order.PutUint32(image[16:], uint32(copy(image[2048:], backing)))
	}
	if data != "" {
		image[79] = 1 << 2
		copy(image[128:], "DATA")
		order.PutUint32(image[132:], uint32(copy(image[136:], data)))
	}
	return image
}

const vmdkDescriptor = "# Disk DescriptorFile\r\nparentFileNameHint=\"/vmfs/base.vmdk\"\r\nRW 8 VMFS \"base\"\r\nRW 8 FLAT \"../d-flat.vmdk\" 0\r\n"

func sparseVMDK() []byte {
	head := make([]byte, 512)
	copy(head, "KDMV")
	head[28] = 1
	return append(head, vmdkDescriptor...)
}

func TestImagesThatNeedOtherFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	outside := b.source + "-base" // it begins like the source
	if err := os.WriteFile(outside, qcow2("", ""), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{
		"base": qcow2("", ""), "vm/relative": qcow2("../base", ""), "vm/absolute": qcow2(filepath.Join(b.source, "base"), ""),
		"vm/outside": qcow2(outside, ""), "vm/linked": qcow2("../link", ""), "vm/data": qcow2("nbd://host/base", "/dev/null"),
		"d.vmdk": []byte(vmdkDescriptor), "sparse.vmdk": sparseVMDK(), "short": []byte("QFI\xfb"),
	} {
		b.put(name, content)
	}
	if err := os.Symlink(outside, filepath.Join(b.source, "link")); err != nil {
		t.Fatal(err)
	}
	want := []Dependency{
		{"d.vmdk", "../d-flat.vmdk"},
		{"d.vmdk", "/vmfs/base.vmdk"},
		{"sparse.vmdk", "/vmfs/base.vmdk"},
		{"vm/data", "/dev/null"},
		{"vm/data", "nbd://host/base"},
		{"vm/linked", "../link"},
		{"vm/outside", outside},
	}
	r := b.open()
	if diff := cmp.Diff(want, b.backup(r, false).Dependencies); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	// An incremental run reads no unchanged image.
	b.put("vm/outside", qcow2("", ""))
	from, err := OpenSource(b.source)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want[:6], (&images{source: from}).dependencies([]Point{{Dependencies: want}})); diff != "" {
		t.Errorf("without reading (-want +got):\n%s", diff)
	}

	b.source = filepath.Join(b.source, "vm/relative")
	if diff := cmp.Diff([]Dependency{{"relative", "../base"}}, b.backup(r, false).Dependencies); diff != "" {
		t.Errorf("a single file (-want +got):\n%s", diff)
	}
}

func FuzzNeededFiles(f *testing.F) {
	for _, image := range [][]byte{qcow2("base", "data"), sparseVMDK(), []byte(vmdkDescriptor)} {
		f.Add(image)
	}
	f.Fuzz(func(t *testing.T, image []byte) {
		for _, name := range neededFiles(bytes.NewReader(image)) {
			if name == "" || len(name) > longestName {
				t.Errorf("found a name of %d bytes", len(name))
			}
		}
	})
}
