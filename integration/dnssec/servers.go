package dnssec

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// Kind is the program of a name server.
type Kind string

// The name servers of Debian.
const (
	BIND    Kind = "named"
	Knot    Kind = "knotd"
	NSD     Kind = "nsd"
	Unbound Kind = "unbound"
)

// setup returns the flags that keep a server in the foreground, and the start of its configuration.
func (k Kind) setup() (flags []string, config string) {
	switch k {
	case BIND:
		return []string{"-g", "-4", "-n", "1"}, `options {
  directory "DIR";
  pid-file none;
  session-keyfile none;
  recursion no;
  dnssec-validation no;
  notify no;
};
controls {};
`
	case Knot:
		return nil, `server:
  listen: ADDRESS
  rundir: DIR
database:
  storage: DIR
log:
  - target: stderr
    any: info
template:
  - id: default
    storage: DIR
`
	case NSD:
		return []string{"-d"}, `server:
  ip-address: ADDRESS
  username: ""
  database: ""
  zonesdir: DIR
  pidfile: DIR/nsd.pid
  xfrdfile: DIR/xfrd.state
  xfrdir: DIR
  zonelistfile: DIR/zone.list
  verbosity: 2
  rrl-ratelimit: 0
remote-control:
  control-enable: no
`
	default:
		return []string{"-d"}, `server:
  interface: ADDRESS
  access-control: 0.0.0.0/0 allow
  do-ip6: no
  username: ""
  chroot: ""
  pidfile: ""
  directory: DIR
  use-syslog: no
`
	}
}

// Server is a name server on a host of its own. It is stopped when the test ends.
type Server struct {
	Kind    Kind
	Address string
	Dir     string // has its configuration, server.conf, and its data
	Log     testkit.Log
	Process *host.Process // of the last start

	network *Network
}

// NewServer returns a server that is not running. The configuration is appended to the options that
// every test needs. In it, DIR stands for the folder of the server, and ADDRESS for its address.
func (n *Network) NewServer(kind Kind, address, config string) *Server {
	n.t.Helper()
	name := fmt.Sprint(kind, "-", address)
	s := &Server{Kind: kind, Address: address, Dir: filepath.Join(n.Dir, name), Log: testkit.NewLog(n.t, name), network: n}
	_, head := kind.setup()
	s.Write("server.conf", strings.NewReplacer("DIR", s.Dir, "ADDRESS", address).Replace(head+config))
	return s
}

// StartServer is NewServer and Start.
func (n *Network) StartServer(kind Kind, address, config string) *Server {
	n.t.Helper()
	s := n.NewServer(kind, address, config)
	s.Start()
	return s
}

// Write writes a file in the folder of the server.
func (s *Server) Write(name, text string) {
	testkit.WriteFiles(s.network.t, s.Dir, map[string]string{name: text})
}

// Start starts the server, and waits until it answers queries. Its zones may not be loaded yet.
func (s *Server) Start() {
	n := s.network
	n.t.Helper()
	flags, _ := s.Kind.setup()
	cmd := exec.Command(string(s.Kind), append(flags, "-c", filepath.Join(s.Dir, "server.conf"))...)
	s.Process = testkit.Start(n.t, n.Host(s.Address), cmd, s.Log)
	n.t.Cleanup(s.Stop) // unlike SIGKILL, this ends the child processes of NSD too
	testkit.Eventually(n.t, testkit.WhileRunning(s.Process, func() error {
		_, err := n.Ask(s.Address, "localhost.", dns.TypeA)
		return err
	}))
}

// Stop stops the server if it is running. Its data stays.
func (s *Server) Stop() { _ = s.Process.Stop(testkit.Timeout) }

// StartSecondary starts a secondary for Zone. It signs its requests with the key in tsigFile, unless
// that is "". Without primaries it uses all nodes. Every host may transfer the zone from it.
func (n *Network) StartSecondary(kind Kind, address, tsigFile string, primaries ...string) *Server {
	n.t.Helper()
	if len(primaries) == 0 {
		primaries = NodeAddresses()
	}
	var key tsigKey
	if tsigFile != "" {
		found := regexp.MustCompile(`(?s)key "(.*?)".*algorithm (.*?);.*secret "(.*?)"`).FindStringSubmatch(n.Read(tsigFile))
		key = tsigKey{found[1], found[2], found[3]}
	}
	config := map[Kind]func(tsigKey, []string) string{BIND: bindSecondary, Knot: knotSecondary, NSD: nsdSecondary}[kind]
	return n.StartServer(kind, address, config(key, primaries))
}

// tsigKey has no name if transfers are not signed.
type tsigKey struct{ name, algorithm, secret string }

func bindSecondary(key tsigKey, primaries []string) (config string) {
	end := "; "
	if key.name != "" {
		config = fmt.Sprintf("key %q { algorithm %s; secret %q; };\n", key.name, key.algorithm, key.secret)
		end = fmt.Sprintf(" key %q; ", key.name)
	}
	return config + fmt.Sprintf("zone %q { type secondary; file \"shop.zone\"; primaries { %s}; allow-transfer { any; }; };\n",
		Zone, strings.Join(primaries, end)+end)
}

func knotSecondary(key tsigKey, primaries []string) (config string) {
	var signed string
	if key.name != "" {
		config = fmt.Sprintf("key:\n  - id: %s\n    algorithm: %s\n    secret: %s\n", key.name, key.algorithm, key.secret)
		signed = "    key: " + key.name + "\n"
	}
	config += "remote:\n"
	for _, address := range primaries {
		config += fmt.Sprintf("  - id: %s\n    address: %[1]s\n%s", address, signed)
	}
	return config + fmt.Sprintf(`acl:
  - id: notify
    address: [%s]
    action: notify
%s  - id: transfer
    action: transfer
zone:
  - domain: %s
    master: [%[1]s]
    acl: [notify, transfer]
`, strings.Join(primaries, ", "), signed, Zone)
}

func nsdSecondary(key tsigKey, primaries []string) (config string) {
	name := "NOKEY"
	if key.name != "" {
		config = fmt.Sprintf("key:\n  name: %s\n  algorithm: %s\n  secret: %q\n", key.name, key.algorithm, key.secret)
		name = key.name
	}
	config += "server:\n  xfrd-reload-timeout: 0\nzone:\n  name: " + Zone + "\n  zonefile: shop.zone\n  provide-xfr: 0.0.0.0/0 NOKEY\n"
	for _, address := range primaries {
		config += fmt.Sprintf("  request-xfr: %s %s\n  allow-notify: %[1]s %[2]s\n", address, name)
	}
	return config
}
