package api

import (
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
)

// Unauthenticated clients can't use up the file descriptors of the node.
func TestConnectionsAreBounded(t *testing.T) {
	x := serveTLS(t)
	at := x.s.Addrs()[0].String()
	var open []net.Conn
	defer func() {
		for _, c := range open {
			c.Close()
		}
	}()
	for range maxConnsSource + 3 {
		c, err := net.Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, c)
	}
	for i, c := range open[maxConnsSource:] {
		if err := c.SetReadDeadline(time.Now().Add(3 * time.Second)); err != nil { // before the others' header timeout
			t.Fatal(err)
		}
		if n, err := c.Read(make([]byte, 1)); n != 0 || err != io.EOF && !strings.Contains(err.Error(), "reset") {
			t.Errorf("connection %d of one source: %v, want it closed", maxConnsSource+i+1, err)
		}
	}
	other := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
	c, err := other.Dial("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	open = append(open, c)
	if err := c.SetReadDeadline(time.Now().Add(300 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Read(make([]byte, 1)); err == io.EOF {
		t.Error("another source is shut out")
	}
	for _, c := range open {
		c.Close()
	}
	reader := x.client(t, readToken, "")
	testkit.Within(t, time.Minute, func() error { // until the places are given back
		_, err := reader.Status(deadline(t))
		return err
	})
}

// TestRemovedAuthority: a connection that stays open does not outlive the
// authority of its certificate.
func TestRemovedAuthority(t *testing.T) {
	x := serveTLS(t)
	c := x.client(t, "", "alice")
	if _, err := c.Status(deadline(t)); err != nil {
		t.Fatal(err)
	}
	cfg := x.cfg
	cfg.TLS.ClientCAFile = newAuthority(t).file
	if err := x.s.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Status(deadline(t)); statusOf(err) != 401 {
		t.Errorf("got %v, want 401", err)
	}
}

func TestFIFOsAreRefused(t *testing.T) {
	x := serveTLS(t)
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, set := range map[string]func(*Config){
		"tokens_file":    func(c *Config) { c.TokensFile = fifo },
		"cert_file":      func(c *Config) { c.TLS.CertFile = fifo },
		"key_file":       func(c *Config) { c.TLS.KeyFile = fifo },
		"client_ca_file": func(c *Config) { c.TLS.ClientCAFile = fifo },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := x.cfg
			set(&cfg)
			done := make(chan error, 1)
			go func() { done <- x.s.Reconfigure(cfg) }()
			select {
			case err := <-done:
				if err == nil || !strings.Contains(err.Error(), "regular file") {
					t.Errorf("got %v", err)
				}
			case <-time.After(time.Minute):
				t.Fatal("it waits for a writer")
			}
		})
	}
}
