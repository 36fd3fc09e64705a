package bgp

import (
	"bufio"
	"os"
	"strings"
)

// The warning for a host on which OtherDaemonListens, and its remedy.
const (
	OtherDaemonWarning = "another BGP daemon runs on this host: if it announces the addresses of " + device +
		", clients reach the VIPs here despite drains and failed checks"
	OtherDaemonRemedy = "keep the VIPs out of its exports, see 'A routing daemon on the host' in docs/reference/bgp.md"
)

// OtherDaemonListens reports whether a program on this host listens on the port of BGP. A speaker
// never does: it only opens connections.
func OtherDaemonListens() bool {
	return listensOnBGPPort("/proc/self/net/tcp") || listensOnBGPPort("/proc/self/net/tcp6")
}

// listensOnBGPPort searches a table of sockets, as in proc_net(5). It is false if that can't be read.
func listensOnBGPPort(table string) bool {
	const listening, port179 = "0A", ":00B3"
	f, err := os.Open(table)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	lines := bufio.NewScanner(f)
	lines.Scan() // the header
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		// Listeners come first, and a load balancer has very many other sockets.
		if len(fields) < 4 || fields[3] != listening {
			return false
		}
		if strings.HasSuffix(fields[1], port179) {
			return true
		}
	}
	return false
}
