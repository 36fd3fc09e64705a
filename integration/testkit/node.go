package testkit

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"filippo.io/age"

	"github.com/scloudstack/pharos/integration/lab/host"
)

// Ready returns nil if the node behind an API socket has started all its parts. It then answers DNS
// queries and takes commands. It may still wait for peers: that depends on the other nodes.
func Ready(socket string) error {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	resp, err := client.Get("http://node/readyz")
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
		why, _ := io.ReadAll(resp.Body)
		if resp.StatusCode == http.StatusOK || strings.HasPrefix(string(why), "waiting for peers") {
			return nil
		}
		err = fmt.Errorf("%s: %s", resp.Status, why)
	}
	return fmt.Errorf("the node at %s is not ready: %w", socket, err)
}

// Socket returns the usual path of the API socket in a data folder.
func Socket(dataDir string) string { return filepath.Join(dataDir, "pharos.sock") }

// Node runs 'pharos serve'. It can start again with the same data folder and log, and is killed when
// the test ends. Its fields may be changed before a start.
type Node struct {
	Host    *host.Host // nil: the network of the test
	Name    string     // "": the configuration names the node
	Config  string     // path of the configuration file
	DataDir string
	Env     []string // added to the environment of the test
	Wrapper []string // a command that executes its arguments; nil for none
	Log     Log      // of all starts

	t       TB
	program string
	process *host.Process // of the last start
}

// NewNode returns a node that is not running. Its configuration is pharos.yaml in dir. Its data folder
// is there too, and has the name of the node, or "data" if the name is "".
func NewNode(t TB, on *host.Host, dir, name string) *Node {
	t.Helper()
	return &Node{
		Host: on, Name: name, Config: filepath.Join(dir, "pharos.yaml"), DataDir: filepath.Join(dir, cmp.Or(name, "data")),
		Log: NewLog(t, cmp.Or(name, "the node")), t: t, program: Program(t),
	}
}

// Start starts the node and waits until it is ready.
func (n *Node) Start() {
	n.t.Helper()
	n.Launch()
	n.AwaitReady()
}

// Launch starts the node without waiting.
func (n *Node) Launch() {
	n.t.Helper()
	line := slices.Concat(n.Wrapper, []string{n.program, "serve", "--config", n.Config, "--data-dir", n.DataDir})
	if n.Name != "" {
		line = append(line, "--node", n.Name)
	}
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = append(os.Environ(), n.Env...)
	n.process = Start(n.t, n.Host, cmd, n.Log)
}

// AwaitReady waits until the node is ready. It fails the test at once if the node exits.
func (n *Node) AwaitReady() {
	n.t.Helper()
	Eventually(n.t, WhileRunning(n.process, func() error { return Ready(Socket(n.DataDir)) }))
}

// NewKey creates the key of the node in its data folder, and returns the public key.
func (n *Node) NewKey() string {
	n.t.Helper()
	out, err := n.Command("cluster", "key", "new").Output()
	must(n.t, err)
	return strings.TrimSpace(string(out))
}

// NewGossipKey returns the contents of a file for cluster.keys_file.
func NewGossipKey() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	return base64.StdEncoding.EncodeToString(key) + "\n"
}

// NewRecoveryKey returns a line for recovery.key_file, of the kind that age-keygen makes on Debian 12 and 13.
func NewRecoveryKey() string {
	//lint:ignore SA1019 most users have such a key, and Debian's age reads no other
	identity, _ := age.GenerateX25519Identity() // it never fails
	return identity.String()
}

// Process returns the process of the last start, or nil before the first.
func (n *Node) Process() *host.Process { return n.process }

// Kill ends the node with SIGKILL if it is running, and waits until it has exited.
func (n *Node) Kill() {
	n.t.Helper()
	if n.process != nil {
		must(n.t, n.process.Kill())
	}
}

// Stop ends the node with SIGTERM. It fails the test if the node has not exited in time.
func (n *Node) Stop(within time.Duration) {
	n.t.Helper()
	must(n.t, n.process.Stop(within))
}

// Signal sends a signal to the node.
func (n *Node) Signal(s syscall.Signal) {
	n.t.Helper()
	must(n.t, n.process.Signal(s))
}

// Command returns a command of pharos for this node. It runs in the folder of the configuration.
func (n *Node) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(n.program, args...)
	cmd.Dir, cmd.Env = filepath.Dir(n.Config), append(os.Environ(), "PHAROS_DATA_DIR="+n.DataDir)
	return cmd
}

// Run runs a command of pharos on the host of the node, and returns its standard output and error.
func (n *Node) Run(args ...string) (string, error) { return n.RunWith(nil, args...) }

// RunWith is Run with an input that answers the questions of the command.
func (n *Node) RunWith(input io.Reader, args ...string) (string, error) {
	cmd := n.Command(args...)
	cmd.Stdin = input
	var out []byte
	err := n.Host.Do(func() (err error) {
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		err = fmt.Errorf("pharos %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// Demo is a running 'pharos demo'.
type Demo struct {
	Dir     string
	Process *host.Process
}

// StartDemo starts the demo of a program without its database, and waits until its three nodes are ready.
// The arguments are added to the command: --no-database=false starts the database too. The demo and its
// nodes are gone when the test ends.
func StartDemo(t TB, on *host.Host, program string, args ...string) Demo {
	t.Helper()
	d := Demo{Dir: filepath.Join(ShortDir(t), "d")}
	d.Process = Start(t, on, exec.Command(program, append([]string{"demo", "--no-database", "--data-dir", d.Dir}, args...)...), NewLog(t, "the demo"))
	t.Cleanup(func() {
		_ = d.Process.Stop(Timeout) // it waits for its nodes, which write to the folder
		if outside, err := os.Readlink(filepath.Join(d.Dir, "databases")); err == nil {
			_ = os.RemoveAll(outside)
		}
	})
	for _, node := range []string{"edge-a", "edge-b", "edge-r"} {
		Eventually(t, WhileRunning(d.Process, func() error { return Ready(Socket(filepath.Join(d.Dir, node))) }))
	}
	return d
}

// WithServices adds the services s0, s1 … to the configuration of the demo. They have the endpoints of
// the shop, and a number of different health checks.
func WithServices(config string, services, checks int) string {
	var text strings.Builder
	text.WriteString("\nservices:\n")
	for i := range services {
		fmt.Fprintf(&text, `  s%d:
    names: [s%d.shop.example.]
    ttl: 5s
    ttl_floor: 1s
    endpoints: [{site: city-a, address: 127.0.1.1}, {site: city-b, address: 127.0.2.1}, {site: remote, address: 127.0.3.1}]
    check: {http: {url: "http://{address}:18080/healthz?%d", host: www.shop.example, expect: 200}, interval: 500ms, timeout: 400ms, fall: 3, rise: 4}
    return: {policy: hold, hold: 0s, after_site_loss: same}
`, i, i, i%checks)
	}
	return strings.Replace(config, "\nservices:\n", text.String(), 1)
}
