package hypervisor

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Disk describes a disk without a file system.
type Disk struct {
	Size   int64  // in bytes
	Data   int64  // so many bytes at its start are random; the rest is a hole
	Format string // "raw"; "": qcow2
}

func (d Disk) format() string { return cmp.Or(d.Format, "qcow2") }

// NewDisk creates the image NAME.FORMAT in the pool, and returns its path.
func (h *Hypervisor) NewDisk(name string, d Disk) string {
	h.t.Helper()
	path := h.Pool + "/" + name + "." + d.format()
	data, err := os.CreateTemp(h.Dir, "data")
	must(h.t, err)
	defer func() { _, _ = data.Close(), os.Remove(data.Name()) }()
	_, err = io.CopyN(data, rand.Reader, d.Data)
	must(h.t, err)
	must(h.t, data.Truncate(d.Size))
	Run(h.t, "qemu-img", "convert", "-f", "raw", "-O", d.format(), data.Name(), path)
	Own(h.t, path)
	return path
}

// DiskXML returns the element of a disk in a definition.
func DiskXML(device, path, format string) string {
	return fmt.Sprintf("<disk type='file'><driver name='qemu' type='%s' discard='unmap'/><source file='%s'/><target dev='%s' bus='virtio'/></disk>", format, path, device)
}

// Image returns the path of the present image of a disk, such as vda.
func (m *Machine) Image(device string) string {
	m.h.t.Helper()
	for line := range strings.Lines(m.h.Virsh("domblklist", m.Name, "--details")) {
		if f := strings.Fields(line); len(f) == 4 && f[2] == device {
			if f[0] == "volume" {
				return m.h.Pool + "/" + f[3]
			}
			return f[3]
		}
	}
	m.h.t.Fatalf("%s has no disk %s", m.Name, device)
	return ""
}

// Change makes the guest write count random blocks of 128 KiB, scattered over the first bytes of a disk.
func (m *Machine) Change(device string, count int, within int64) {
	m.h.t.Helper()
	blocks := strings.Trim(fmt.Sprint(mathrand.Perm(int(within >> 17))[:count]), "[]")
	m.Exec("for b in " + blocks + "; do dd if=/dev/urandom of=/dev/" + device +
		" bs=128k seek=$b count=1 iflag=fullblock oflag=direct conv=fsync; done")
}

// Checksum returns the SHA-256 of a disk. The guest must have flushed its writes, or be paused or shut off.
func (m *Machine) Checksum(device string) string {
	m.h.t.Helper()
	return Checksum(m.h.t, m.Image(device))
}

// Checksum returns the SHA-256 of the disk in a raw or qcow2 image. It reads the holes too.
func Checksum(t testing.TB, image string) string {
	t.Helper()
	raw, err := os.CreateTemp("", "pharos-disk-")
	must(t, err)
	defer func() { _, _ = raw.Close(), os.Remove(raw.Name()) }()
	Run(t, "qemu-img", "convert", "--force-share", "-O", "raw", image, raw.Name())
	sum := sha256.New()
	_, err = io.Copy(sum, raw)
	must(t, err)
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// Compare returns an error unless two images have the same size and content. It skips holes.
func Compare(a, b string) error {
	out, err := exec.Command("qemu-img", "compare", "--force-share", a, b).CombinedOutput()
	if err != nil || strings.Contains(string(out), "size mismatch") {
		return fmt.Errorf("compare %s with %s: %s", a, b, out)
	}
	return nil
}
