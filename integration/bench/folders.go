package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/lab/wan"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
)

const (
	folderRoundTrip = 40 * time.Millisecond
	nearAddress     = "10.9.0.1"
	farAddress      = "10.9.0.2"
)

// folderLab has two hosts at the ends of a long line.
type folderLab struct {
	*session
	ctx       context.Context
	dir       string
	near, far *host.Host
}

// benchFolders copies a folder to another node with Pharos, and with rsync over SSH. Both end with the files on disk.
func benchFolders(ctx context.Context, o options) {
	check(os.Setenv("PHAROS", o.pharos))
	dir := must(os.MkdirTemp(o.dir, "pharos-bench-"))
	defer func() { _ = os.RemoveAll(dir) }()
	inSession(func(s *session) {
		l := &folderLab{session: s, ctx: ctx, dir: dir}
		l.connect()
		l.fill(o)
		l.startSSH()
		times := map[string][]float64{}
		copiers := map[string]func(target string) time.Duration{"pharos": l.withPharos, "rsync": l.withRsync}
		names := []string{"rsync", "pharos"}
		for round := range o.rounds {
			slices.Reverse(names)
			for _, name := range names {
				target := filepath.Join(dir, fmt.Sprint(name, round)) // kept, because ext4 is slow to reuse the inodes of deleted files
				check(os.Mkdir(target, 0o755))
				syscall.Sync()
				took := copiers[name](target)
				must(l.Run(ctx, "diff", "-r", dir+"/source/all", target+"/all"))
				times[name] = append(times[name], took.Seconds())
			}
		}
		pharos, rsync := median(times["pharos"]), median(times["rsync"])
		fmt.Printf("%d files of %d bytes and one of %d, over %v; medians of %d rounds\n", o.objects, o.size, o.large, folderRoundTrip, o.rounds)
		fmt.Printf("pharos %.1f s   rsync over SSH %.1f s   %.2f of its time (goal: at most 1.2)\n", pharos, rsync, pharos/rsync)
	})
}

// connect creates the hosts, with the emulator between them.
func (l *folderLab) connect() {
	l.near, l.far = must(host.New("near")), must(host.New("far"))
	l.Cleanup(func() { check(errors.Join(l.near.Close(), l.far.Close())) })
	for i, h := range []*host.Host{l.near, l.far} {
		end, port := host.End{Host: h, Device: "line"}, host.End{Host: l.Host, Device: h.Name()}
		check(errors.Join(host.Cable(i+1, end, port), end.NoOffloads(), port.Bare()))
		must(h.Run(l.ctx, "ip", "address", "add", []string{nearAddress, farAddress}[i]+"/24", "dev", "line"))
	}
	delay := wan.Impairment{Delay: folderRoundTrip / 2}
	config := wan.Config{Mode: wan.Coarse, Socket: l.dir + "/wan.sock", Wires: []wan.Wire{{Name: "line", A: "near", B: "far", AtoB: delay, BtoA: delay}}}
	check(os.WriteFile(l.dir+"/wan.json", must(json.Marshal(config)), 0o600))
	cmd := exec.Command(must(os.Executable()), "emulate", l.dir+"/wan.json")
	cmd.Stderr = os.Stderr
	out := must(cmd.StdoutPipe())
	emulator := must(l.Start(cmd))
	l.Cleanup(func() { _ = emulator.Kill() })
	must(bufio.NewReader(out).ReadString('\n'))
}

// emulate is the process that delays the frames.
func emulate(ctx context.Context) error {
	return wan.Emulate(ctx, flag.Arg(1), func() { fmt.Println("ready") })
}

// fill writes the source. The large file is the last one, so that it is not copied beside the others.
func (l *folderLab) fill(o options) {
	write := func(name string, size int64) {
		path := filepath.Join(l.dir, "source/all", name)
		check(os.MkdirAll(filepath.Dir(path), 0o755))
		f := must(os.Create(path))
		must(io.CopyN(f, rand.Reader, size))
		check(f.Close())
	}
	for i := range o.objects {
		write(fmt.Sprintf("%02x/%07d", i%256, i), o.size)
	}
	write("large", o.large)
}

func (l *folderLab) startSSH() {
	key := l.dir + "/ssh-key" // of the host and of the user
	must(l.Run(l.ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key))
	check(os.MkdirAll("/run/sshd", 0o755))
	testkit.Start(l, l.far, exec.Command("/usr/sbin/sshd", "-D", "-e", "-f", "/dev/null", "-h", key, "-o", "AuthorizedKeysFile="+key+".pub", "-o", "StrictModes=no", "-o", "UsePAM=yes"), testkit.NewLog(l, "sshd"))
	testkit.Eventually(l, func() error {
		conn, err := l.near.Dial(l.ctx, "tcp", netip.AddrPortFrom(netip.MustParseAddr(farAddress), 22).String())
		if err == nil {
			err = conn.Close()
		}
		return err
	})
}

func (l *folderLab) withRsync(target string) time.Duration {
	ssh := "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -i " + l.dir + "/ssh-key"
	start := time.Now()
	must(l.near.Run(l.ctx, "rsync", "-a", "-e", ssh, l.dir+"/source/all", farAddress+":"+target))
	must(l.Run(l.ctx, "sync", "-f", target))
	return time.Since(start)
}

// withPharos returns the time from the start of the first run until the node reports a complete copy.
func (l *folderLab) withPharos(target string) time.Duration {
	dir := testkit.ShortDir(l)
	near, far := testkit.NewNode(l, l.near, dir, "near"), testkit.NewNode(l, l.far, dir, "far")
	testkit.WriteFiles(l, dir, map[string]string{"gossip.keys": testkit.NewGossipKey(), "pharos.yaml": fmt.Sprintf(`cluster: {keys_file: gossip.keys}
sites: {near: {metro: near}, far: {metro: far}}
nodes:
  near: {site: near, address: %s, public_key: %q, roles: [probe, replicate]}
  far: {site: far, address: %s, public_key: %q, roles: [probe, replicate]}
stores: {source: {node: near, dir: %s/source}, target: {node: far, dir: %s}}
datasets: {all: {from: source/all/, to: target}}
`, nearAddress, near.NewKey(), farAddress, far.NewKey(), l.dir, target)})
	far.Launch()
	defer far.Kill()
	near.Start()
	defer near.Kill()
	client := api.NewSocketClient(testkit.Socket(near.DataDir))
	for limit := time.Now().Add(10 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		s := must(client.Replication(l.ctx))[0]
		if !s.CompleteTo.IsZero() {
			return time.Since(s.CompleteTo)
		}
		if time.Now().After(limit) {
			check(fmt.Errorf("the copy is %s: %s", s.Condition, s.Reason))
		}
	}
}
