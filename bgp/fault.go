package bgp

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"syscall"
)

// faultLog is the log handler for GoBGP, which reports the reasons of most faults only in its log.
// It records them with their session, and passes on warnings. If a new version of GoBGP words them
// differently, TestFaults of integration/bgp fails.
type faultLog struct {
	sessions *sessions
	out      slog.Handler
	peer     netip.Addr // of this logger; invalid for the server's own
}

// Enabled accepts debug messages of peers without a session: failed connections are among them.
func (h *faultLog) Enabled(ctx context.Context, level slog.Level) bool {
	if level >= slog.LevelInfo {
		return true
	}
	return h.peer.IsValid() && !h.sessions.get(h.peer).up
}

func (h *faultLog) WithGroup(string) slog.Handler { return h }

func (h *faultLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := *h
	with.out = h.out.WithAttrs(attrs)
	for _, a := range attrs {
		if a.Key == "Key" {
			with.peer, _ = netip.ParseAddr(a.Value.String())
		}
	}
	return &with
}

func (h *faultLog) Handle(ctx context.Context, r slog.Record) error {
	if h.peer.IsValid() {
		if f := faultOf(r); f.text != "" {
			h.sessions.failed(h.peer, f)
		}
	}
	if r.Level < slog.LevelWarn || !h.out.Enabled(ctx, r.Level) {
		return nil
	}
	return h.out.Handle(ctx, r)
}

// faultOf returns the fault that a log message of GoBGP reports; empty if it reports none.
func faultOf(r slog.Record) fault {
	attrs := map[string]slog.Value{}
	r.Attrs(func(a slog.Attr) bool {
		attrs[a.Key] = a.Value.Resolve()
		return true
	})
	describe := func(known map[notification]string, otherwise string) fault {
		n := notification{attrs["Code"].Int64(), attrs["Subcode"].Int64()}
		return fault{text: cmp.Or(known[n], fmt.Sprintf(otherwise, n.code, n.subcode))}
	}
	switch r.Message {
	case "failed to connect":
		return fault{text: connectFault(attrs["Error"].String())}
	case "outgoing connection IO error":
		return fault{text: "the router closed the connection: check that it has this node's address and ASN as a neighbor", vague: true}
	case "received notification":
		return describe(receivedFaults, "the router ended the session with NOTIFICATION %d/%d (see RFC 4271)")
	case "sent notification":
		return describe(sentFaults, "this node ended the session with NOTIFICATION %d/%d: the router violated the protocol (see RFC 4271)")
	}
	return fault{}
}

// connectFault explains the error of a TCP connection. A router drops packets with a wrong
// password, so that this can't be told from a firewall.
func connectFault(text string) string {
	for errno, cause := range map[syscall.Errno]string{
		syscall.ECONNREFUSED:  "connection refused: no BGP daemon listens at this address",
		syscall.EADDRNOTAVAIL: "this host does not have the source address of the session",
		syscall.EHOSTUNREACH:  "no route to the router: check the address and the cable",
		syscall.ENETUNREACH:   "no route to the router: check the address and this host's routes",
	} {
		if strings.HasSuffix(text, errno.Error()) {
			return cause
		}
	}
	if strings.HasSuffix(text, os.ErrDeadlineExceeded.Error()) {
		return "no TCP answer: check the password, the address and the firewall"
	}
	return "connection failed: " + text
}

// notification is the code and the subcode of a NOTIFICATION (RFC 4271, section 4.5).
type notification struct{ code, subcode int64 }

var receivedFaults = map[notification]string{
	{2, 2}:  "wrong ASN: the router expects another ASN from this node",
	{2, 3}:  "the router rejects the BGP identifier of this node: another neighbor has the same one",
	{2, 6}:  "the router rejects the hold time",
	{2, 7}:  "the router requires other capabilities: check that it has the address family of this session activated for this node",
	{4, 0}:  "the router received no message within the hold time",
	{6, 1}:  "the router's prefix limit for this node is exceeded",
	{6, 2}:  "the router's operator shut the session down",
	{6, 3}:  "the router no longer has this node as a neighbor",
	{6, 4}:  "the router's operator reset the session",
	{6, 5}:  "the router rejected the connection: check that it has this node's address as a neighbor",
	{6, 6}:  "the router's configuration of this session changed",
	{6, 10}: "BFD of the router reported that this node is unreachable",
}

var sentFaults = map[notification]string{
	{2, 2}: "wrong ASN: the router has another ASN than this configuration expects",
	{2, 3}: "the router has the same BGP identifier as this node",
	{4, 0}: "no message from the router within the hold time",
	{6, 3}: "this node's configuration of the session changed",
	{6, 4}: "BFD reported that the router is unreachable",
}
