package faults

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const addressConfig = `
node: {name: a1, data_dir: %s}
sites: {city-a: {metro: city}}
nodes: {a1: {site: city-a}}
dns: {%szones: [{name: shop.example., file: shop.zone}]}
`

// lateHost is a node on a host whose addresses come and go.
type lateHost struct {
	*host.Host
	t    *testing.T
	dir  string
	node *testkit.Node
}

func newLateHost(t *testing.T) *lateHost {
	t.Helper()
	h := &lateHost{t: t, dir: t.TempDir()}
	var ends [2]host.End
	for i, name := range []string{"node", "switch"} {
		on, err := host.New(name)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := on.Close(); err != nil {
				t.Error(err)
			}
		})
		ends[i] = host.End{Host: on, Device: "eth0"}
	}
	h.Host = ends[0].Host
	h.node = testkit.NewNode(t, h.Host, h.dir, "")
	if err := host.Cable(1, ends[0], ends[1]); err != nil {
		t.Fatal(err)
	}
	h.add("10.0.0.1")
	h.write("shop.zone", "$TTL 60\n@ IN SOA ns1 hostmaster 1 3600 600 86400 60\n@ IN NS ns1\nns1 IN A 192.0.2.1\n")
	return h
}

func (h *lateHost) add(address string) {
	h.t.Helper()
	if err := h.AddAddress("eth0", netip.MustParseAddr(address)); err != nil {
		h.t.Fatal(err)
	}
}

func (h *lateHost) write(name, text string) {
	h.t.Helper()
	if err := os.WriteFile(filepath.Join(h.dir, name), []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
}

// listen writes a configuration with the addresses of the DNS service and of the API. Empty: the
// default addresses, no API over TLS.
func (h *lateHost) listen(dns, api string) {
	if dns != "" {
		dns = "listen: [" + dns + "], "
	}
	text := fmt.Sprintf(addressConfig, filepath.Join(h.dir, "data"), dns)
	if api != "" {
		text += fmt.Sprintf("api: {listen: %q, tls: {cert_file: api.crt, key_file: api.key}}\n", api)
	}
	h.write("pharos.yaml", text)
}

// writeCertificate writes the files of the API's certificate.
func (h *lateHost) writeCertificate() {
	h.t.Helper()
	server := httptest.NewTLSServer(nil) // for its certificate
	server.Close()
	pair := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		h.t.Fatal(err)
	}
	h.write("api.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})))
	h.write("api.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
}

// accepts returns a check that the node accepts TCP connections at an address.
func (h *lateHost) accepts(at string) func() error {
	return func() error {
		ctx, cancel := context.WithTimeout(h.t.Context(), time.Second)
		defer cancel()
		conn, err := h.Dial(ctx, "tcp", at)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

// serve runs a node until the test ends.
func (h *lateHost) serve() {
	h.t.Helper()
	h.node.Start()
	h.t.Cleanup(func() { h.node.Stop(20 * time.Second) })
}

// answers, for eventually: the node answers at an address over UDP and TCP.
func (h *lateHost) answers(at string) func() error {
	return func() error {
		for _, network := range []string{"udp", "tcp"} {
			ctx, cancel := context.WithTimeout(h.t.Context(), time.Second)
			defer cancel()
			conn, err := h.Dial(ctx, network, at)
			if err != nil {
				return err
			}
			defer conn.Close()
			c := dns.Client{Net: network, Timeout: time.Second}
			r, _, err := c.ExchangeWithConn(new(dns.Msg).SetQuestion("ns1.shop.example.", dns.TypeA), &dns.Conn{Conn: conn})
			if err != nil || len(r.Answer) != 1 {
				return fmt.Errorf("%s %s: %v %v", network, at, r, err)
			}
		}
		return nil
	}
}

// alarms returns a check that the node has exactly the alarms with these keys, each with the text in its title.
func (h *lateHost) alarms(title string, keys ...string) func() error {
	return func() error {
		out, err := h.node.Run("alarm", "list", "-o", "json")
		if err != nil {
			return err
		}
		var list []alarm
		if err := json.Unmarshal([]byte(out), &list); err != nil {
			return err
		}
		if len(list) != len(keys) {
			return fmt.Errorf("alarms %+v, expected %q", list, keys)
		}
		for i, a := range list {
			if a.Cause != keys[i] || !strings.Contains(a.Headline(), title) {
				return fmt.Errorf("alarm %+v, expected %s with %q", a, keys[i], title)
			}
		}
		return nil
	}
}

func (h *lateHost) eventually(check func() error) {
	h.t.Helper()
	testkit.Within(h.t, 30*time.Second, check)
}

// TestListenAddressAppearsLater starts a node before its host has all listen addresses: it answers
// at the others, raises an alarm, and answers at each address as soon as the host has it, also
// after it was away.
func TestListenAddressAppearsLater(t *testing.T) {
	tier.System(t)
	t.Parallel()
	h := newLateHost(t)
	const first, loopback, late, late6, added = "10.0.0.1:53", "127.0.0.9:53", "10.0.0.9:53", "[fd00::9]:53", "10.0.0.90:53"
	if err := h.Set(map[string]string{"net/ipv6/conf/eth0/disable_ipv6": "0"}); err != nil {
		t.Fatal(err)
	}
	h.listen(fmt.Sprintf("%q, %q, %q, %q", first, late, late6, loopback), "")
	h.serve()
	h.eventually(h.answers(first))
	h.eventually(h.answers(loopback))
	// Hosts with keepalived often have this. Every bind succeeds then, which must not hide the
	// alarm.
	if err := h.Set(map[string]string{"net/ipv4/ip_nonlocal_bind": "1"}); err != nil {
		t.Fatal(err)
	}
	h.eventually(h.alarms("this host does not have the address", "a1/listen/10.0.0.9", "a1/listen/fd00::9"))

	h.add("10.0.0.9")
	h.add("fd00::9") // the kernel first looks for duplicates
	h.eventually(h.answers(late))
	h.eventually(h.answers(late6))
	h.eventually(h.alarms(""))

	if err := h.RemoveAddress("eth0", netip.MustParseAddr("10.0.0.9")); err != nil {
		t.Fatal(err)
	}
	h.eventually(h.alarms("it has 10.0.0.1", "a1/listen/10.0.0.9"))
	h.add("10.0.0.9")
	h.eventually(h.answers(late))

	h.listen(fmt.Sprintf("%q, %q", first, added), "")
	out, err := h.node.Run("reload")
	if want := "this host does not have the address 10.0.0.90: DNS queries are not answered there; it has 10.0.0.1, 10.0.0.9"; err != nil || !strings.Contains(out, want) {
		t.Errorf("reload: %v, want a warning with %q in\n%s", err, want, out)
	}
	h.eventually(h.answers(first))
	h.eventually(h.alarms("10.0.0.90", "a1/listen/10.0.0.90"))
	h.add("10.0.0.90")
	h.eventually(h.answers(added))
	h.eventually(h.alarms(""))
}

// TestAPIAddressAppearsLater starts a node before its host has the address of the API.
func TestAPIAddressAppearsLater(t *testing.T) {
	tier.System(t)
	t.Parallel()
	h := newLateHost(t)
	h.writeCertificate()
	h.listen("", "10.0.0.9:8443")
	h.serve()
	h.eventually(h.answers("10.0.0.1:53"))
	h.eventually(h.alarms("the API is not reachable there", "a1/listen/10.0.0.9"))
	h.add("10.0.0.9")
	h.eventually(h.accepts("10.0.0.9:8443"))
	h.eventually(h.alarms(""))
}

// noIPv6Variable makes this test binary run the program in its arguments as if the kernel had no
// IPv6.
const noIPv6Variable = "PHAROS_TEST_NO_IPV6"

// execWithoutIPv6 replaces this process by a program for which socket(AF_INET6) fails as after a
// boot with ipv6.disable=1.
func execWithoutIPv6(args []string) error {
	filter := []unix.SockFilter{ // struct seccomp_data: the system call's number is at 0, its first argument at 16
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_SOCKET, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 16},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.AF_INET6, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	runtime.LockOSThread() // the filter is the thread's
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)), 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	return os.NewSyscallError("exec", unix.Exec(args[0], args, os.Environ()))
}

// TestNoIPv6 runs a node with the default listen addresses, and an API on all addresses, on a host
// without IPv6.
func TestNoIPv6(t *testing.T) {
	tier.System(t)
	t.Parallel()
	h := newLateHost(t)
	h.writeCertificate()
	h.listen("", "[::]:8443")

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	h.node.Wrapper, h.node.Env = []string{self}, []string{noIPv6Variable + "=1"}
	h.serve()
	h.eventually(h.answers("10.0.0.1:53"))
	h.eventually(h.accepts("10.0.0.1:8443"))
	h.eventually(h.alarms(""))
	if conn, err := h.Dial(t.Context(), "tcp", "[::1]:53"); err == nil {
		_ = conn.Close()
		t.Error("the node has IPv6")
	}
}
