package agent

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveMembers accepts connections at all addresses of a port, which it returns. It sends the address
// that a client has reached, and then stays silent like a frozen server.
func serveMembers(t *testing.T) int {
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			fmt.Fprintln(conn, conn.LocalAddr().(*net.TCPAddr).IP)
		}
	}()
	return l.Addr().(*net.TCPAddr).Port
}

// serveAgent returns the port of an agent that answers shopdb.db.example with the present primary.
func serveAgent(t *testing.T, primary *atomic.Value) uint16 {
	answers := func() *policy.Revision {
		members := []policy.Member{{Addrs: []netip.Addr{netip.MustParseAddr(primary.Load().(string))}}}
		return &policy.Revision{Answers: map[string]*policy.Answer{"shopdb.db.example.": {Choices: []policy.Choice{{A: members}}}}}
	}
	at, ended := testkit.FreeAddress(t), make(chan error, 1)
	go func() { ended <- Serve(t.Context(), at.String(), answers, func() {}, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() { must(t, <-ended) })
	return at.Port()
}

// connectTo returns a connection that has reached a member through the proxy.
func connectTo(t *testing.T, proxy netip.AddrPort, member string) (conn net.Conn) {
	testkit.Eventually(t, func() (err error) {
		conn, err = net.Dial("tcp", proxy.String())
		if err != nil {
			return err
		}
		_ = conn.SetDeadline(time.Now().Add(time.Second))
		var reached string
		if _, err = fmt.Fscanln(conn, &reached); err != nil || reached != member {
			_ = conn.Close()
			return fmt.Errorf("found %q and the error %v, expected %s", reached, err, member)
		}
		return nil
	})
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// After a reload, the former process of HAProxy keeps its connections, but no longer asks the agent.
func TestExampleClosesConnectionsFromBeforeAReload(t *testing.T) {
	tier.System(t)
	const former, next = "127.0.1.20", "127.0.2.20"
	var primary atomic.Value
	primary.Store(former)
	proxy, dir := testkit.FreeAddress(t), t.TempDir()
	example, err := os.ReadFile("../../deploy/haproxy/database.cfg")
	must(t, err)
	testkit.WriteFiles(t, dir, map[string]string{"haproxy.cfg": strings.NewReplacer(
		"10.1.0.20", former, "10.2.0.20", next, "10.9.0.20", "127.0.9.20", ":5432", fmt.Sprint(":", serveMembers(t)),
		"10.2.0.5", "127.0.0.1", "7947", fmt.Sprint(serveAgent(t, &primary)), "127.0.0.1:5000", proxy.String(),
	).Replace(string(example))})
	start := func(log testkit.Log) *exec.Cmd {
		cmd := exec.Command("haproxy", "-db", "-n", "100", "-f", dir+"/haproxy.cfg")
		testkit.Start(t, nil, cmd, log)
		return cmd
	}
	log := testkit.NewLog(t, "former haproxy")
	first := start(log)
	conn := connectTo(t, proxy, former)

	start(testkit.NewLog(t, "haproxy"))
	must(t, first.Process.Signal(syscall.SIGUSR1)) // as in a reload
	testkit.Until(t, "the former process stops listening", func() bool { return strings.Contains(log.Text(), "Proxy shopdb stopped") })
	primary.Store(next)
	connectTo(t, proxy, next)

	testkit.Eventually(t, func() error {
		_ = conn.SetDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
			return errors.New("the connection to the former primary is still open")
		}
		return nil
	})
}
