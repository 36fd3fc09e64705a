package storetest

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/miekg/dns"
)

const (
	domain = "s3.test"

	// MinIO expects these names.
	certificateFile = "public.crt"
	keyFile         = "private.key"
)

// StartTLSServer starts a server with a self-signed certificate. It is valid only for the host names
// of buckets, so path-style requests fail. The test must not be parallel: until its end, all host
// names resolve to the loopback address.
func StartTLSServer(t testing.TB) *Server {
	t.Helper()
	s, dir := newServer(t, nil), t.TempDir()
	_, port, _ := net.SplitHostPort(s.address)
	s.URL, s.CAFile = "https://"+net.JoinHostPort(domain, port), filepath.Join(dir, certificateFile)
	out, err := exec.Command("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", "/CN=store", "-addext", "subjectAltName=DNS:*."+domain, "-out", s.CAFile, "-keyout", filepath.Join(dir, keyFile)).CombinedOutput()
	if err != nil {
		t.Fatalf("openssl: %v\n%s", err, out)
	}
	resolveToLoopback(t)
	s.start(t)
	return s
}

// resolveToLoopback replaces the resolver of the process until the test ends.
func resolveToLoopback(t testing.TB) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		reply.Authoritative = true
		if q := query.Question[0]; q.Qtype == dns.TypeA {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}, A: net.IPv4(127, 0, 0, 1)}}
		}
		_ = w.WriteMsg(reply) // the resolver asks again
	})}
	go func() { _ = server.ActivateAndServe() }() // until conn is closed
	before := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", conn.LocalAddr().String())
	}}
	t.Cleanup(func() {
		net.DefaultResolver = before
		_ = conn.Close()
	})
}
