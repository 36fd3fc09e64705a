package nbd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/tier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func run(t *testing.T, line ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), line[0], line[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", line, err, out)
	}
	return string(out)
}

func listen(t *testing.T) (l *net.UnixListener, socket string) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l, socket
}

func TestClientReadsFromQEMU(t *testing.T) {
	tier.System(t)
	const size, far = 1 << 40, 900 << 30
	image, socket := filepath.Join(t.TempDir(), "image"), filepath.Join(t.TempDir(), "s")
	run(t, "qemu-img", "create", "-f", "qcow2", image, "1T")
	run(t, "qemu-io", "-c", "write -P 1 0 128k", image)
	run(t, "qemu-img", "bitmap", "--add", image, "since")
	run(t, "qemu-io", "-c", "write -P 2 900G 64k", "-c", "write -z 1M 1M", image)
	server := exec.Command("qemu-nbd", "--read-only", "--persistent", "--shared=0", "--bitmap=since", "--export-name=vda", "--socket", socket, image)
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	stop := sync.OnceFunc(func() { _ = server.Process.Kill(); _ = server.Wait() })
	defer stop()
	c, err := Dial(t.Context(), socket, "vda", "since")
	for end := time.Now().Add(time.Minute); err != nil; c, err = Dial(t.Context(), socket, "vda", "since") {
		time.Sleep(10 * time.Millisecond)
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	defer func() { _ = c.Close() }()

	var data, dirty [][2]int64
	err = errors.Join(
		c.Data(0, c.Size(), func(offset, length int64) { data = append(data, [2]int64{offset, length}) }),
		c.Dirty(func(offset, length int64) { dirty = append(dirty, [2]int64{offset, length}) }))
	want := [][][2]int64{{{0, 128 << 10}, {far, 64 << 10}}, {{1 << 20, 1 << 20}, {far, 64 << 10}}}
	if diff := cmp.Diff(want, [][][2]int64{data, dirty}); diff != "" || err != nil || c.Size() != size {
		t.Errorf("size %d, %v (-want +got):\n%s", c.Size(), err, diff)
	}
	var readers sync.WaitGroup
	for i := range 64 {
		readers.Go(func() {
			got, offset := bytes.Repeat([]byte{9}, 128<<10), []int64{64 << 10, far}[i%2]
			want := append(bytes.Repeat([]byte{byte(1 + i%2)}, 64<<10), make([]byte, 64<<10)...)
			if _, err := c.ReadAt(got, offset); err != nil || !bytes.Equal(got, want) {
				t.Errorf("found other data at %d: %v", offset, err)
			}
		})
	}
	readers.Wait()

	if _, err := c.ReadAt(make([]byte, 512), size); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("found %v after the end of the disk, expected EINVAL", err)
	}
	if _, err := Dial(t.Context(), socket, "vda", "other"); !errors.Is(err, ErrNoBitmap) {
		t.Errorf("found %v, expected %v", err, ErrNoBitmap)
	}
	if _, err := Dial(t.Context(), socket, "vdb", ""); err == nil || !strings.Contains(err.Error(), "not present") {
		t.Errorf("found %v, expected an unknown export", err)
	}
	stop()
	if _, err := c.ReadAt(make([]byte, 512), 0); err == nil {
		t.Error("found no error after the end of the server")
	}
}

// thin is an export with ones in its first MiB, and a hole after it.
type thin struct {
	size    int64
	failing atomic.Bool
	stalled chan struct{} // if it is not nil, a read closes it and waits for its context
}

func (d *thin) Size() int64 { return d.size }

func (d *thin) Read(ctx context.Context, p []byte, offset int64) error {
	if d.stalled != nil {
		close(d.stalled)
		<-ctx.Done()
	}
	if d.failing.Load() {
		return errors.New("failing")
	}
	clear(p)
	copy(p, bytes.Repeat([]byte{1}, int(max(0, 1<<20-offset))))
	return ctx.Err()
}

func startServer(ctx context.Context, t *testing.T, vda Export) (socket string) {
	l, socket := listen(t)
	ended := make(chan error)
	go func() { ended <- Serve(ctx, l, map[string]Export{"vda": vda}) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return socket
}

func TestServerForPeers(t *testing.T) {
	tier.System(t)
	d := &thin{size: 3<<20 + 512}
	socket := startServer(t.Context(), t, d)
	uri := "nbd+unix:///vda?socket=" + socket
	if want := strings.Repeat("\x01", 1<<20) + strings.Repeat("\x00", 2<<20+512); run(t, "nbdcopy", uri, "-") != want {
		t.Error("nbdcopy reads other data")
	}
	run(t, "qemu-io", "-r", "-f", "raw", "-c", "read -P 1 1000 5000", "-c", "read -P 0 3M 512", uri)
	d.failing.Store(true)
	for want, args := range map[string][]string{
		"Input/output error":    {"-r", "-c", "read 0 512", uri},
		"there is no such disk": {"-r", "-c", "read 0 512", "nbd+unix:///vdb?socket=" + socket},
		"Could not open":        {"-c", "write 0 512", uri},
	} {
		out, err := exec.Command("qemu-io", append([]string{"-f", "raw"}, args...)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: found %q, %v, expected %q", args, out, err, want)
		}
	}
}

func TestBlockPullKeepsHoles(t *testing.T) {
	tier.System(t)
	d := &thin{size: 1 << 30}
	uri, image := "nbd+unix:///vda?socket="+startServer(t.Context(), t, d), filepath.Join(t.TempDir(), "image")
	run(t, "qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", uri, image)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	qemu := exec.CommandContext(ctx, "qemu-system-x86_64", "-machine", "none", "-display", "none", "-qmp", "stdio", "-drive", "if=none,id=vda,file="+image)
	in, err := qemu.StdinPipe()
	out, err2 := qemu.StdoutPipe()
	qemu.Stderr = os.Stderr
	if errors.Join(err, err2, qemu.Start()) != nil {
		t.Fatal("QEMU does not start")
	}
	_, _ = io.WriteString(in, `{"execute":"qmp_capabilities"} {"execute":"block-stream","arguments":{"device":"vda"}}`)
	var message struct{ Event string }
	for events := json.NewDecoder(out); message.Event != "BLOCK_JOB_COMPLETED" && events.Decode(&message) == nil; {
	}
	_, _ = fmt.Fprint(in, `{"execute":"quit"}`)
	if err := qemu.Wait(); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(image); err != nil || info.Size() > 2<<20 {
		t.Errorf("found the image %+v, %v, expected little more than the data", info, err)
	}
	d.failing.Store(true)
	run(t, "qemu-io", "-r", "-c", "read -P 1 0 1M", "-c", "read -P 0 1M 1M", image)
}

// TestNoReadSucceedsWithoutServer reads through the filter that QEMU puts above a disk during a block pull. If a request for
// the block status fails, that filter reports success without data.
func TestNoReadSucceedsWithoutServer(t *testing.T) {
	tier.System(t)
	d, image := &thin{size: 1 << 20, stalled: make(chan struct{})}, filepath.Join(t.TempDir(), "image")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() { <-d.stalled; stop() }()
	run(t, "qemu-img", "create", "-f", "qcow2", image, "1M")
	disk := fmt.Sprintf(`json:{"driver": "copy-on-read", "bottom": "export", "file": {"driver": "qcow2", "file": {"driver": "file", "filename": %q},
		"backing": {"driver": "raw", "node-name": "export", "file": {"driver": "nbd", "export": "vda", "server": {"type": "unix", "path": %q}}}}}`,
		image, startServer(ctx, t, d))
	out, _ := exec.Command("qemu-io", "-c", "read -P 1 0 4k", "-c", "read -P 1 512k 4k", disk).CombinedOutput()
	if strings.Count(string(out), "read failed: Input/output error") != 2 {
		t.Errorf("found %q, expected two failed reads", out)
	}
}

func TestContextEndsStalledRead(t *testing.T) {
	d := &thin{size: 1 << 20, stalled: make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c, err := Dial(ctx, startServer(t.Context(), t, d), "vda", "")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	go func() { <-d.stalled; cancel() }()
	if _, err := c.ReadAt(make([]byte, 512), 0); !errors.Is(err, context.Canceled) {
		t.Errorf("found %v, expected the end of the context", err)
	}
}
