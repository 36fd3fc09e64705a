package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// logRejected logs why a node is rejected, once a minute for each node and reason.
func (g *Gossip) logRejected(name, addr string, err error) {
	g.stats.refused.Add(1)
	g.warnOnce("refused "+name+addr+err.Error(), "gossip: node refused", "node", name, "address", addr, "reason", err)
}

// warnOnce logs a warning, at most once a minute for each value of about.
func (g *Gossip) warnOnce(about, msg string, args ...any) {
	now := time.Now()
	g.mu.Lock()
	if len(g.warned) > 1000 {
		clear(g.warned)
	}
	again := now.Sub(g.warned[about]) < warnInterval
	if !again {
		g.warned[about] = now
	}
	g.mu.Unlock()
	if !again {
		g.log.Warn(msg, args...)
	}
}

// Parts of memberlist's log lines.
const (
	wrongKey = "could decrypt"           // No installed keys could decrypt the message
	onlyTCP  = "Was able to connect to " // NODE over TCP but UDP probes failed
)

// logJoinError logs why a node could not be joined.
func (g *Gossip) logJoinError(node policy.NodeID, addr string, err error) {
	if text := err.Error(); strings.Contains(text, ErrWrongKey.Error()) || strings.Contains(text, wrongKey) { // memberlist does not wrap errors
		g.warnOnce("key "+addr, "gossip: a node answers with a gossip key that is not installed here: compare the keys_file of both",
			"node", node, "address", addr, "installed", g.fingerprints())
		return
	}
	g.warnOnce("join "+addr, "gossip: node not joined", "node", node, "address", addr, "err", err)
}

// logSendError logs that a packet to a node was not sent.
func (g *Gossip) logSendError(to policy.NodeID, network string, err error) {
	if errors.Is(err, net.ErrClosed) || errors.Is(err, context.Canceled) { // this node stops
		return
	}
	g.warnOnce("send "+network+" "+string(to), "gossip: packet not sent", "node", to, "network", network, "err", err)
}

// logWrongKey logs that a message from the address of a node has an unknown key.
func (g *Gossip) logWrongKey(host string) {
	g.warnOnce("key "+host, "gossip: packets are refused that are encrypted with a key that is not installed here: compare the keys_file of both",
		"from", host, "installed", g.fingerprints())
}

// logWriter passes memberlist's log lines to slog: "[WARN] memberlist: text from=ADDRESS".
type logWriter struct {
	g      *Gossip
	errors *slog.Logger // limited, because replayed datagrams can cause errors
}

func (w logWriter) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	level, rest, ok := strings.Cut(strings.TrimPrefix(text, "["), "] ")
	if !ok {
		level, rest = "DEBUG", text
	}
	rest = strings.TrimPrefix(rest, "memberlist: ")
	if strings.Contains(rest, wrongKey) {
		_, from, _ := strings.Cut(rest, "from=")
		host, _, _ := net.SplitHostPort(from)
		w.g.logWrongKey(host)
		return len(line), nil
	}
	if _, after, found := strings.Cut(rest, onlyTCP); found {
		id, _, _ := strings.Cut(after, " ")
		addr := w.g.settings.Load().addrs[policy.NodeID(id)]
		w.g.warnOnce("udp "+id, fmt.Sprintf("gossip: node %s is reachable over TCP but not over UDP, so its votes are lost: allow UDP port %d in both directions", id, addr.Port()),
			"node", id, "address", addr)
		return len(line), nil
	}
	// The levels are lower than those of memberlist, because this package logs the important events itself.
	if level == "ERR" || level == "ERROR" || level == "WARN" {
		w.errors.Info("memberlist: " + rest)
	} else {
		w.g.log.Debug("memberlist: " + rest)
	}
	return len(line), nil
}
