package machines

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
)

// The procedures of libvirt's protocol with which the phases of a backup begin.
const (
	procFreeze           = 335
	procBackupBegin      = 421
	procThaw             = 336
	procBackupXML        = 422 // all data is read, but the recovery point is not stored
	procAbortJob         = 164
	procCheckpointDelete = 417
)

// tripwire is a proxy for libvirt that holds one call back, so that a test can act in a phase of a backup.
type tripwire struct {
	uri   string
	armed atomic.Pointer[trip]
}

type trip struct {
	procedure uint32
	reached   atomic.Bool
	release   chan struct{}
}

func newTripwire(t *testing.T, hv *hypervisor.Hypervisor) *tripwire {
	t.Helper()
	socket := hv.Dir + "/tripwire"
	l, err := net.Listen("unix", socket)
	must(t, err)
	hypervisor.Own(t, socket)
	w := &tripwire{uri: "qemu:///session?socket=" + socket}
	var server sync.WaitGroup
	server.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go w.forward(client, hv.Dir+"/run/libvirt/libvirt-sock") // it ends with libvirtd
		}
	})
	t.Cleanup(func() { _ = l.Close(); server.Wait() })
	return w
}

func (w *tripwire) forward(client net.Conn, socket string) {
	defer client.Close()
	daemon, err := net.Dial("unix", socket)
	if err != nil {
		return
	}
	defer daemon.Close()
	go func() { _, _ = io.Copy(client, daemon); client.Close() }()
	for header := make([]byte, 16); err == nil; { // length, program, version, procedure
		if _, err = io.ReadFull(client, header); err != nil {
			return
		}
		if t := w.armed.Load(); t != nil && t.procedure == binary.BigEndian.Uint32(header[12:]) && w.armed.CompareAndSwap(t, nil) {
			t.reached.Store(true)
			<-t.release
		}
		if _, err = daemon.Write(header); err == nil {
			_, err = io.CopyN(daemon, client, int64(binary.BigEndian.Uint32(header))-16)
		}
	}
}

// backups is a dataset with the name of its machine, and the node that reads it.
type backups struct {
	*node
	m    *hypervisor.Machine
	wire *tripwire // nil unless the node uses one
}

// addWithTripwire is add for a node that reaches its hypervisor through a tripwire.
func (c *cluster) addWithTripwire(name string, hv *hypervisor.Hypervisor, m *hypervisor.Machine) backups {
	b := backups{c.add(name, "city", hv), m, newTripwire(c.t, hv)}
	b.entry = strings.Replace(b.entry, hv.URI, b.wire.uri, 1)
	return b
}

// during starts a run, and calls act before libvirt gets a call. It returns the output of the run.
func (b backups) during(procedure uint32, act func()) string {
	b.t.Helper()
	t := &trip{procedure: procedure, release: make(chan struct{})}
	b.wire.armed.Store(t)
	var out strings.Builder
	run := b.Command("replication", "run", b.m.Name, "--to", "vault")
	run.Stdout, run.Stderr = &out, &out
	must(b.t, run.Start())
	func() {
		defer close(t.release)
		testkit.Until(b.t, fmt.Sprint("the call ", procedure), t.reached.Load)
		act()
	}()
	_ = run.Wait() // the caller checks the output
	return out.String()
}

// latest returns the latest recovery point in a store.
func (b backups) latest(store string) backup.Point {
	b.t.Helper()
	var found struct{ Points []backup.Point }
	must(b.t, b.decode("backup list "+b.m.Name+" --from "+store, &found))
	return found.Points[0]
}

// restore returns a new folder with the latest recovery point in a store.
func (b backups) restore(store string) string {
	b.t.Helper()
	dir := testkit.ShortDir(b.t)
	hypervisor.Own(b.t, dir)
	if out, err := b.Run("restore", b.m.Name, "--from", store, "--to", dir+"/restored"); err != nil {
		b.t.Fatalf("%v: %s", err, out)
	}
	return dir + "/restored"
}

// run makes a recovery point in the store vault, and checks it.
func (b backups) run(reasons string) *backup.MachineNote {
	b.t.Helper()
	b.mustRun()
	return b.check("vault", reasons)
}

func (b backups) mustRun() {
	b.t.Helper()
	if out, err := b.Run("replication", "run", b.m.Name, "--to", "vault"); err != nil {
		b.t.Fatalf("%v: %s", err, out)
	}
}

// check compares the latest recovery point with the disks, except for the system of a running guest. It checks the reasons
// for full reads, such as "vdb:new_disk vdc:no_bitmaps" or "*" for any, and that the backup has left nothing behind.
func (b backups) check(store, reasons string) *backup.MachineNote {
	b.t.Helper()
	note, dir := b.latest(store).Machine, b.restore(store)
	defer os.RemoveAll(dir)
	var found []string
	for _, d := range note.Disks {
		if d.Reason != "" {
			found = append(found, d.Name+":"+string(d.Reason))
		}
		if d.Name != "vda" || b.m.State() == "shut off" {
			must(b.t, hypervisor.Compare(b.m.Image(d.Name), dir+"/"+d.Name+".raw"))
		}
	}
	if all := strings.Join(found, " "); all != reasons && reasons != "*" {
		b.t.Fatalf("found the full reads %q, expected %q", all, reasons)
	}
	must(b.t, b.idle())
	var own []string
	for _, name := range b.m.Checkpoints() {
		if strings.Contains(name, "."+store+".") {
			own = append(own, name)
		}
	}
	if strings.Join(own, " ") != note.Checkpoint {
		b.t.Fatalf("found the checkpoints %q, expected only %q", own, note.Checkpoint)
	}
	return note
}

// idle returns an error if a job or one of its files exists.
func (b backups) idle() error {
	if job, err := b.hv.Try("backup-dumpxml", b.m.Name); err == nil {
		return fmt.Errorf("a job is left: %s", job)
	}
	files, _ := filepath.Glob(b.DataDir + "/scratch/*")
	for _, f := range files {
		if kind := filepath.Ext(f); kind != ".lock" && kind != ".off" {
			return fmt.Errorf("%s is left", f)
		}
	}
	return nil
}

// write changes the image of a machine that is shut off.
func (b backups) write(device string, commands ...string) {
	b.t.Helper()
	line := []string{"qemu-io", "--discard=unmap", b.m.Image(device)}
	for _, c := range commands {
		line = append(line, "-c", c)
	}
	hypervisor.Run(b.t, line...)
}

// backupConfig has the dataset NAME without a schedule that a test would notice.
const backupConfig = `
sites: {city: {metro: city}}
stores: {vault: {dir: DIR/vault}, second: {dir: DIR/second}}
datasets:
  NAME: {from: {site: city, machine: NAME}, to: [TARGETS], incremental: 24h, full: 1000h, max_change: 100%MORE}
`

// startBackups starts the cluster, and waits for the first recovery points.
func (c *cluster) startBackups(b backups, targets, more string) {
	c.t.Helper()
	must(c.t, os.Mkdir(c.dir+"/second", 0o755))
	c.start(backupConfig, "NAME", b.m.Name, "TARGETS", targets, "MORE", more)
	b.awaitInSync()
}

func (b backups) awaitInSync() {
	b.t.Helper()
	testkit.Eventually(b.t, func() error {
		out, _ := b.Run("replication", "status", b.m.Name, "-o", "json")
		if n := strings.Count(out, `"condition"`); n == 0 || n != strings.Count(out, `"in sync"`) {
			return fmt.Errorf("expected all copies in sync: %s", out)
		}
		return nil
	})
}
