package probe

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

func httpTarget(port uint16, h HTTP) Target {
	if h.URL == "" {
		h.URL = "http://{address}/"
	}
	h.URL = strings.Replace(h.URL, "{address}", fmt.Sprintf("{address}:%d", port), 1)
	return Target{Check: Check{HTTP: &h}, Interval: 150 * time.Millisecond, Timeout: 6 * time.Second}
}

// site is an HTTP server with something wrong on each page.
func site(t *testing.T) uint16 {
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "all is well\n") })
	mux.HandleFunc("/status/{code}", func(w http.ResponseWriter, r *http.Request) {
		code, _ := strconv.Atoi(r.PathValue("code"))
		w.WriteHeader(code)
	})
	mux.HandleFunc("/echo", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %s X=%s UA=%s", r.Method, r.Host, r.URL.RawQuery, r.Header.Get("X-Test"), r.UserAgent())
	})
	mux.HandleFunc("/silent", func(w http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc("/huge", func(w http.ResponseWriter, r *http.Request) {
		for range 1000 {
			_, _ = w.Write(make([]byte, 100_000))
		}
	})
	mux.HandleFunc("/stalls", func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte("beginning"))
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc("/hints", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		fmt.Fprint(w, "done")
	})
	mux.HandleFunc("/loop", func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/loop", http.StatusFound) })
	mux.HandleFunc("/moved", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "/echo?moved", http.StatusMovedPermanently)
	})
	mux.HandleFunc("/moved-to-nowhere", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "gopher://x/")
		w.WriteHeader(http.StatusFound)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	u, _ := url.Parse(server.URL)
	return port(u)
}

func TestHTTP(t *testing.T) {
	good := site(t)
	for _, tc := range []struct {
		name   string
		http   HTTP
		expect expectation
	}{
		{"200", HTTP{}, expectation{policy.Success, `200 from 127\.0\.0\.1:\d+ after [\d.]+ (µs|ms)`}},
		{"503", HTTP{URL: "http://{address}/status/503"}, expectation{policy.Refused, `503 from 127\.0\.0\.1:\d+ after .*`}},
		{"204 by default", HTTP{URL: "http://{address}/status/204"}, expectation{policy.Success, `204 from .*`}},
		{"401 expected", HTTP{URL: "http://{address}/status/401", Expect: Statuses{{200, 299}, {401, 401}}}, expectation{policy.Success, `401 from .*`}},
		{"200 not expected", HTTP{Expect: Statuses{{401, 401}}}, expectation{policy.Refused, `200 from .*`}},
		{"body", HTTP{Body: "is w[a-z]+l"}, expectation{policy.Success, `200 from .*`}},
		{"another body", HTTP{Body: "maintenance"}, expectation{policy.Refused, `200 from .* after .*: body does not match, got "all is well\\n"`}},
		{
			"request",
			HTTP{
				URL: "http://{address}/echo?a=b%20c", Method: "POST", Host: "www.shop.example", Headers: map[string]string{"X-Test": "1"},
				Body: `^POST www\.shop\.example a=b%20c X=1 UA=pharos$`,
			},
			expectation{policy.Success, `200 from .*`},
		},
		{"HEAD", HTTP{URL: "http://{address}/echo", Method: "HEAD"}, expectation{policy.Success, `200 from .*`}},
		{"silence", HTTP{URL: "http://{address}/silent"}, expectation{policy.Timeout, `no answer from .* within 900 ms \(3 attempts\)`}},
		{"huge body without a pattern", HTTP{URL: "http://{address}/huge"}, expectation{policy.Success, `200 from .*`}},
		{"huge body bounded", HTTP{URL: "http://{address}/huge", Body: "x"}, expectation{policy.Refused, `200 from .*: body does not match, got "\\x00.*"\.\.\.`}},
		{"stalled body without a pattern", HTTP{URL: "http://{address}/stalls"}, expectation{policy.Timeout, `no answer from .*`}},
		{"HEAD of a stream", HTTP{URL: "http://{address}/stalls", Method: "HEAD"}, expectation{policy.Success, `200 from .*`}},
		{"stalled body", HTTP{URL: "http://{address}/stalls", Body: "beginning"}, expectation{policy.Timeout, `no answer from .*`}},
		{"early hints", HTTP{URL: "http://{address}/hints", Body: "^done$"}, expectation{policy.Success, `200 from .*`}},
		{"redirect not followed", HTTP{URL: "http://{address}/moved"}, expectation{policy.Refused, `301 from .*`}},
		{"redirect expected", HTTP{URL: "http://{address}/moved", Expect: Statuses{{301, 302}}}, expectation{policy.Success, `301 from .*`}},
		{
			"redirect followed",
			HTTP{URL: "http://{address}/moved", Host: "www.shop.example", FollowRedirects: 2, Body: `^GET www\.shop\.example moved`},
			expectation{policy.Success, `200 from .*`},
		},
		{"redirect loop", HTTP{URL: "http://{address}/loop", FollowRedirects: 4}, expectation{policy.Refused, `more than 4 redirects from .*`}},
		{"redirect to nowhere", HTTP{URL: "http://{address}/moved-to-nowhere", FollowRedirects: 1}, expectation{policy.Refused, `malformed answer from .*: redirect to "gopher://x/"`}},
		{"a name is not resolved", HTTP{URL: "http://www.shop.example:PORT/echo", Body: `^GET www\.shop\.example:\d+ `}, expectation{policy.Success, `200 from 127\.0\.0\.1:\d+ .*`}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.http.URL = strings.Replace(tc.http.URL, "PORT", strconv.Itoa(int(good)), 1)
			tc.expect.check(t, once(t, tc.expect.in(httpTarget(good, tc.http))))
		})
	}
}

func TestHTTPBadServers(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	says := func(text string, then func(net.Conn)) func(net.Conn) {
		return func(c net.Conn) {
			_, _ = c.Read(make([]byte, 4096))
			_, _ = io.WriteString(c, text)
			then(c)
		}
	}
	for _, tc := range []struct {
		name   string
		handle func(net.Conn)
		body   string
		expect expectation
	}{
		{"silent", hold, "", expectation{policy.Timeout, `no answer from .* within 900 ms \(3 attempts\)`}},
		{"closes", says("", func(net.Conn) {}), "", expectation{policy.Refused, `connection closed by .*`}},
		{"resets", reset, "", expectation{policy.Refused, `connection reset by .*`}},
		{"closes in the header", says("HTTP/1.1 200 OK\r\nServer: x", func(net.Conn) {}), "", expectation{policy.Refused, `connection closed by .*`}},
		{"closes in the status line", says("HTTP/1.1 200", func(net.Conn) {}), "", expectation{policy.Refused, `connection closed by .*`}},
		{"closes in the body", says("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc", func(net.Conn) {}), "abc", expectation{policy.Refused, `connection closed by .*`}},
		{"closes in a body without a pattern", says("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc", func(net.Conn) {}), "", expectation{policy.Refused, `connection closed by .*`}},
		{"closes between chunks", says("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n", func(net.Conn) {}), "", expectation{policy.Refused, `connection closed by .*`}},
		{"script that ends with a reset", says("HTTP/1.0 200 OK\r\n\r\nok", func(c net.Conn) { _ = c.(*net.TCPConn).SetLinger(0) }), "", expectation{policy.Success, `200 from .*`}},
		{"only the header arrives", says("HTTP/1.1 200 OK\r\nContent-Length: 20000\r\n\r\n", hold), "", expectation{policy.Timeout, `no answer from .*`}},
		{"no HTTP", says("SSH-2.0-OpenSSH_9\r\n", hold), "", expectation{policy.Refused, `malformed answer from .*: malformed HTTP response "SSH-2\.0-OpenSSH_9"`}},
		{"HTTP/1.0 to the end", says("HTTP/1.0 200 OK\r\n\r\nhello", func(net.Conn) {}), "^hello$", expectation{policy.Success, `200 from .*`}},
		{"chunked", says("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n", hold), "^abcde$", expectation{policy.Success, `200 from .*`}},
		{"broken chunks", says("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n", hold), "abc", expectation{policy.Refused, `malformed answer from .*: invalid byte in chunk length`}},
		{"two lengths", says("HTTP/1.1 200 OK\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nabcd", hold), "", expectation{policy.Refused, `malformed answer from .*`}},
		{"switches protocols", says("HTTP/1.1 101 Switching Protocols\r\n\r\n", hold), "", expectation{policy.Refused, `malformed answer from .*: status 101`}},
		{"header without end", func(c net.Conn) {
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\n")
			for {
				if _, err := io.WriteString(c, "X: "+strings.Repeat("x", 1000)+"\r\n"); err != nil {
					return
				}
			}
		}, "", expectation{policy.Refused, `malformed answer from .*: header of more than 32768 octets`}},
		{"interim answers without end", func(c net.Conn) {
			for {
				if _, err := io.WriteString(c, "HTTP/1.1 100 Continue\r\n\r\n"); err != nil {
					return
				}
			}
		}, "", expectation{policy.Refused, `malformed answer from .*: status 100`}},
		{"drips", func(c net.Conn) {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for _, octet := range []byte("HTTP/1.1 200 OK\r\nServer: one octet at a time\r\n\r\n") {
				<-tick.C
				if _, err := c.Write([]byte{octet}); err != nil {
					return
				}
			}
		}, "", expectation{policy.Timeout, `no answer from .*`}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			target := httpTarget(listen(t, "tcp4", "127.0.0.1:0", tc.handle), HTTP{Body: tc.body})
			tc.expect.check(t, once(t, tc.expect.in(target)))
		})
	}
	t.Run("refused", func(t *testing.T) {
		expectation{policy.Refused, `connection refused by 127\.0\.0\.1:\d+ after .*`}.check(t, once(t, httpTarget(testkit.FreePort(t), HTTP{})))
	})
	t.Run("black hole", func(t *testing.T) {
		e := expectation{policy.Timeout, `no answer from .* within 900 ms \(3 attempts\)`}
		e.check(t, once(t, e.in(httpTarget(blackHole(t), HTTP{}))))
	})
}

// An attempt that hangs is helped out by the next, on a connection of its own.
func TestHTTPSecondAttempt(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	var conns atomic.Int32
	port := listen(t, "tcp4", "127.0.0.1:0", func(c net.Conn) {
		if conns.Add(1) > 1 {
			_, _ = c.Read(make([]byte, 4096))
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		}
		hold(c)
	})
	o := once(t, httpTarget(port, HTTP{}))
	expectation{policy.Success, `200 from .*`}.check(t, o)
	if o.Latency > 1900*time.Millisecond { // the second began after 2 s
		t.Errorf("latency %v counts from the first attempt, not from the one that was answered", o.Latency)
	}
}

// counted is a server that counts its connections and answers as told.
func counted(t *testing.T, config *tls.Config, handle http.HandlerFunc) (port uint16, conns *atomic.Int32) {
	conns = new(atomic.Int32)
	server := httptest.NewUnstartedServer(handle)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			conns.Add(1)
		}
	}
	server.TLS = config
	if config == nil {
		server.Start()
	} else {
		server.StartTLS()
	}
	t.Cleanup(server.Close)
	return uint16(server.Listener.Addr().(*net.TCPAddr).Port), conns
}

func TestHTTPKeepsItsConnection(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	page := func(size int) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write(make([]byte, size)) }
	}
	for _, tc := range []struct {
		name   string
		handle http.HandlerFunc
		http   HTTP
		conns  int32 // at least, for 4 checks
	}{
		{"no body", page(0), HTTP{KeepAlive: true}, 1},
		{"small page", page(100), HTTP{KeepAlive: true}, 1},
		{"chunked page", page(8000), HTTP{KeepAlive: true}, 1},
		{"page looked at", page(20_000), HTTP{KeepAlive: true, Body: "^"}, 1},
		{"page too large", page(maxBody + 1), HTTP{KeepAlive: true}, 4},
		{"server closes", func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Connection", "close") }, HTTP{KeepAlive: true}, 4},
		{"by default", page(0), HTTP{}, 4},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			port, conns := counted(t, nil, tc.handle)
			target := httpTarget(port, tc.http)
			target.Interval = time.Second // a stall of half an interval counts as a check that hangs
			for _, o := range several(t, target, 4) {
				expectation{policy.Success, "200 from .*"}.check(t, o)
			}
			if got := conns.Load(); got < tc.conns || tc.conns == 1 && got > 1 {
				t.Errorf("%d connections for 4 checks, expected %d", got, tc.conns)
			}
		})
	}
}

// A kept connection may end, or say something, between checks; that is no answer.
func TestHTTPKeptConnectionEnds(t *testing.T) {
	ok := "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
	for name, after := range map[string]func(net.Conn){
		"closed":                  func(net.Conn) {},
		"reset":                   reset,
		"408":                     func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 408 Request Timeout\r\n\r\n") },
		"closed upon the request": func(c net.Conn) { _, _ = c.Read(make([]byte, 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			port := listen(t, "tcp4", "127.0.0.1:0", func(c net.Conn) {
				_, _ = c.Read(make([]byte, 4096))
				_, _ = io.WriteString(c, ok)
				after(c)
			})
			for _, o := range several(t, httpTarget(port, HTTP{KeepAlive: true}), 3) {
				expectation{policy.Success, "200 from .*"}.check(t, o)
			}
		})
	}
}

func TestHTTPS(t *testing.T) {
	ca, other, dir := newTestCA(t), newTestCA(t), t.TempDir()
	good := ca.write(t, dir, "www.shop.example")
	old := ca.writeUntil(t, t.TempDir(), time.Now().Add(-time.Minute), "www.shop.example")
	foreign := other.write(t, t.TempDir(), "www.shop.example")
	byAddress := ca.write(t, t.TempDir(), "127.0.0.1")
	serve := func(files certFiles, client bool) uint16 {
		cert, err := tls.LoadX509KeyPair(files.cert, files.key)
		if err != nil {
			t.Fatal(err)
		}
		config := &tls.Config{Certificates: []tls.Certificate{cert}}
		if client {
			config.ClientCAs = x509.NewCertPool()
			config.ClientCAs.AddCert(ca.cert)
			config.ClientAuth = tls.RequireAndVerifyClientCert
		}
		port, _ := counted(t, config, func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, "SNI %s, host %s, client %d", r.TLS.ServerName, r.Host, len(r.TLS.PeerCertificates))
		})
		return port
	}
	wellPort := serve(good, false)
	books := ca.write(t, t.TempDir(), "xn--bcher-kva.example")
	booksPort := serve(books, false)
	shop := func(h HTTP) HTTP {
		h.URL, h.Host, h.TLS.CAFile = "https://{address}/", "www.shop.example", good.ca
		return h
	}
	for _, tc := range []struct {
		name   string
		port   uint16
		http   HTTP
		expect expectation
	}{
		{"good", wellPort, shop(HTTP{Body: "SNI www.shop.example, host www.shop.example, client 0"}), expectation{policy.Success, "200 from .*"}},
		{"SNI apart from Host", wellPort, HTTP{
			URL: "https://{address}/", Host: "intern.example", TLS: TLS{CAFile: good.ca, ServerName: "www.shop.example"}, Body: "SNI www.shop.example, host intern.example",
		}, expectation{policy.Success, "200 from .*"}},
		{"internationalized URL", booksPort, HTTP{
			URL: fmt.Sprintf("https://Bücher.example:%d/", booksPort), TLS: TLS{CAFile: books.ca}, Body: `SNI xn--bcher-kva\.example, host xn--bcher-kva\.example:\d+,`,
		}, expectation{policy.Success, "200 from .*"}},
		{"internationalized Host", booksPort, HTTP{
			URL: "https://{address}/", Host: "bücher.example", TLS: TLS{CAFile: books.ca}, Body: `SNI xn--bcher-kva\.example, host xn--bcher-kva\.example,`,
		}, expectation{policy.Success, "200 from .*"}},
		{"internationalized SNI", booksPort, HTTP{
			URL: "https://{address}/", Host: "www.shop.example", TLS: TLS{CAFile: books.ca, ServerName: "bücher.example"}, Body: `SNI xn--bcher-kva\.example, host www`,
		}, expectation{policy.Success, "200 from .*"}},
		{"certificate of the address", serve(byAddress, false), HTTP{URL: "https://{address}/", TLS: TLS{CAFile: good.ca}}, expectation{policy.Success, "200 from .*"}},
		{"expired", serve(old, false), shop(HTTP{}), expectation{policy.Refused, "TLS fails with .*: certificate expired or not yet valid"}},
		{"another CA", serve(foreign, false), shop(HTTP{}), expectation{policy.Refused, "TLS fails with .*: certificate signed by unknown authority.*"}},
		{"client certificate lacking", serve(good, true), shop(HTTP{}), expectation{policy.Refused, "TLS fails with .*: certificate required"}},
		{"client certificate", serve(good, true), shop(HTTP{TLS: TLS{CertFile: good.cert, KeyFile: good.key}, Body: "client 1"}), expectation{policy.Success, "200 from .*"}},
		{"skip verify", serve(foreign, false), HTTP{URL: "https://{address}/", TLS: TLS{SkipVerify: true}}, expectation{policy.Success, "200 from .*"}},
		{"no TLS there", site(t), shop(HTTP{}), expectation{policy.Refused, "TLS fails with .*: no TLS spoken"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			target := httpTarget(tc.port, tc.http)
			tc.expect.check(t, once(t, target))
		})
	}
}

func TestHTTPSResumes(t *testing.T) {
	files := newTestCA(t).write(t, t.TempDir(), "www.shop.example")
	cert, err := tls.LoadX509KeyPair(files.cert, files.key)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var resumed []bool
	port, _ := counted(t, &tls.Config{Certificates: []tls.Certificate{cert}}, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		resumed = append(resumed, r.TLS.DidResume)
	})
	target := httpTarget(port, HTTP{URL: "https://{address}/", Host: "www.shop.example", TLS: TLS{CAFile: files.ca}})
	several(t, target, 3)
	mu.Lock()
	defer mu.Unlock()
	if resumed[0] || !resumed[1] || !resumed[2] {
		t.Errorf("sessions resumed: %v, expected all but the first", resumed)
	}
}

// A server that keeps its session tickets changes its certificate to a wrong one. Sessions are not
// resumed for longer than keepFor, so the check fails.
func TestWrongCertificateBehindSessions(t *testing.T) {
	ca := newTestCA(t)
	var current atomic.Pointer[tls.Certificate]
	serve := func(name string) string {
		files := ca.write(t, t.TempDir(), name)
		cert, err := tls.LoadX509KeyPair(files.cert, files.key)
		if err != nil {
			t.Fatal(err)
		}
		current.Store(&cert)
		return files.ca
	}
	caFile := serve("www.shop.example")
	port, _ := counted(t, &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current.Load(), nil },
	}, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.TLS.DidResume) })
	target := httpTarget(port, HTTP{URL: "https://{address}/", Host: "www.shop.example", TLS: TLS{CAFile: caFile}, Body: "true"})
	target.Address = netip.MustParseAddr("127.0.0.1")
	c, err := newHTTPChecker(target, &tlsFiles{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	attempt := func() policy.Observation {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r := c.attempt(ctx, 1)
		return policy.Observation{Outcome: r.outcome, Reason: r.what + ": " + r.detail}
	}
	expectation{policy.Refused, `200 from .*: body does not match, got "false"`}.check(t, attempt())
	serve("other.example")
	expectation{policy.Success, "200 from .*"}.check(t, attempt())
	if left := time.Until(c.tls.until); left > keepFor {
		t.Errorf("sessions are kept for %s, expected at most %s", left, keepFor)
	}
	c.tls.until = time.Now().Add(-time.Second)
	expectation{policy.Refused, "TLS fails with .*: certificate is valid for other.example, not www.shop.example"}.check(t, attempt())
}

// A redirect stays with the target where it names the host that was asked, also
// by another scheme and port; elsewhere it goes without the credentials.
func TestHTTPRedirectsBetweenHosts(t *testing.T) {
	files := newTestCA(t).write(t, t.TempDir(), "www.shop.example")
	cert, err := tls.LoadX509KeyPair(files.cert, files.key)
	if err != nil {
		t.Fatal(err)
	}
	show := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %q %q", r.Host, r.Header.Get("Authorization"), r.Header.Get("X-Test"))
	}
	secure, _ := counted(t, &tls.Config{Certificates: []tls.Certificate{cert}}, show)
	elsewhere, _ := counted(t, nil, show)
	headers := map[string]string{"Authorization": "Bearer x", "X-Test": "y"}
	for _, tc := range []struct {
		name, to, body string
	}{
		{"own host, over TLS", fmt.Sprintf("https://www.shop.example:%d/", secure), `^www\.shop\.example:\d+ "Bearer x" "y"$`},
		{"own host, in full-width letters", fmt.Sprintf("http://ｗｗｗ.shop.example:%d/", elsewhere), `^www\.shop\.example:\d+ "Bearer x" "y"$`},
		{"another host", fmt.Sprintf("http://localhost:%d/", elsewhere), `^localhost:\d+ "" ""$`},
		{"another address", fmt.Sprintf("http://127.0.0.2:%d/", elsewhere), `^$`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			first, _ := counted(t, nil, func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, tc.to, http.StatusFound) })
			target := httpTarget(first, HTTP{Host: "www.shop.example", Headers: headers, FollowRedirects: 1, TLS: TLS{CAFile: files.ca}, Body: tc.body})
			o := once(t, target)
			if strings.Contains(tc.to, "127.0.0.2") { // nobody listens there
				expectation{policy.Refused, `connection refused by 127\.0\.0\.2:\d+ .*`}.check(t, o)
				return
			}
			expectation{policy.Success, "200 from .*"}.check(t, o)
		})
	}
}

// Set reads renewed certificates, and those that could not be read before. Broken ones change
// nothing.
func TestCertificatesAreReadAgain(t *testing.T) {
	dir := t.TempDir()
	oldCA, newCA := newTestCA(t), newTestCA(t)
	server := newCA.write(t, t.TempDir(), "www.shop.example")
	files := oldCA.write(t, dir, "www.shop.example")
	port := serveTLS(t, server, &tls.Config{})
	target := tcpTarget(port, TCP{TLS: &TLS{CAFile: files.ca, ServerName: "www.shop.example"}})
	target.ID, target.Address = "x", netip.MustParseAddr("127.0.0.1")
	target.Interval, target.Attempts = 20*time.Millisecond, 1
	seen := make(chan policy.Observation)
	done := make(chan struct{})
	p := New(Config{}, func(o policy.Observation) {
		select {
		case seen <- o:
		case <-done:
		}
	}, discard(), nil)
	missing := files.ca + ".missing"
	if err := os.Rename(files.ca, missing); err != nil {
		t.Fatal(err)
	}
	p.Set([]Target{target})
	stop := start(t, p)
	defer stop()
	defer close(done)
	await := func(want policy.Outcome) {
		t.Helper()
		deadline := time.After(time.Minute)
		for {
			select {
			case o := <-seen:
				if o.Outcome == want {
					return
				}
			case <-deadline:
				t.Fatalf("no outcome %d", want)
			}
		}
	}
	await(policy.Unable)
	if err := os.Rename(missing, files.ca); err != nil {
		t.Fatal(err)
	}
	p.Set([]Target{target})
	await(policy.Refused)
	newCA.write(t, dir, "www.shop.example")
	later := time.Now().Add(time.Second)
	_ = os.Chtimes(files.ca, later, later)
	p.Set([]Target{target})
	await(policy.Success)
	if err := os.WriteFile(files.ca, []byte("broken"), 0o600); err != nil {
		t.Fatal(err)
	}
	p.Set([]Target{target})
	<-seen // may be of before
	await(policy.Success)
}

// Without its files, a check can never succeed. So its failures must not count either.
func TestCertificatesMissing(t *testing.T) {
	port := testkit.FreePort(t)
	missing := TLS{CAFile: filepath.Join(t.TempDir(), "ca.pem")}
	for _, target := range []Target{
		tcpTarget(port, TCP{TLS: &missing}),
		httpTarget(port, HTTP{URL: "https://{address}/", TLS: missing}),
	} {
		target.Address = netip.MustParseAddr("127.0.0.1")
		c, err := New(Config{}, nil, discard(), nil).newChecker(target)
		if err != nil {
			t.Fatal(err)
		}
		if r := c.attempt(t.Context(), 1); r.fault != faultSetup || !strings.Contains(r.detail, missing.CAFile) {
			t.Errorf("%s: fault %q, %s %s", target.Check.Kind(), r.fault, r.what, r.detail)
		}
	}
}

// Renewed certificates are in use soon, without another call of Set.
func TestCertificatesStayFresh(t *testing.T) {
	dir := t.TempDir()
	files := newTestCA(t).write(t, dir, "www.shop.example")
	renewed, closed := newTestCA(t), testkit.FreePort(t)
	synctest.Test(t, func(t *testing.T) {
		p := New(Config{}, func(policy.Observation) {}, discard(), nil)
		settings := TLS{CAFile: files.ca, CertFile: files.cert, KeyFile: files.key}
		target := tcpTarget(closed, TCP{TLS: &settings})
		target.ID, target.Address, target.Interval = "x", netip.MustParseAddr("127.0.0.1"), time.Hour
		p.Set([]Target{target})
		stop := start(t, p)
		defer stop()
		entry := p.files.get(settings)
		before := entry.config.Load()
		time.Sleep(2 * refreshEvery)
		if entry.config.Load() != before {
			t.Error("files that did not change were read again")
		}
		renewed.write(t, dir, "www.shop.example")
		if err := os.Chtimes(files.ca, time.Now(), time.Now()); err != nil { // both writes may have the same time
			t.Fatal(err)
		}
		time.Sleep(2 * refreshEvery)
		after := entry.config.Load()
		if after.RootCAs.Equal(before.RootCAs) || bytes.Equal(after.Certificates[0].Certificate[0], before.Certificates[0].Certificate[0]) {
			t.Error("the old certificates are still in use")
		}
		if errs, _ := p.StaleFiles(); len(errs) > 0 {
			t.Errorf("stale files: %v", errs)
		}
		if err := os.Remove(files.key); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * refreshEvery)
		if errs, since := p.StaleFiles(); len(errs) != 1 || !strings.Contains(errs[0], files.key) || time.Since(since) > 3*refreshEvery {
			t.Errorf("stale files: %v since %s, expected %s", errs, since, files.key)
		}
		if entry.config.Load() != after {
			t.Error("a missing file changed the certificates in use")
		}
		renewed.write(t, dir, "www.shop.example")
		time.Sleep(2 * refreshEvery)
		if errs, _ := p.StaleFiles(); len(errs) > 0 {
			t.Errorf("stale files after the repair: %v", errs)
		}
	})
}

func TestHTTPOverIPv6(t *testing.T) {
	tier.System(t)
	if !inNetns(t) {
		return
	}
	port := listen(t, "tcp6", "[::1]:0", func(c net.Conn) {
		buf := make([]byte, 4096)
		n, _ := c.Read(buf)
		fmt.Fprintf(c, "HTTP/1.0 200 OK\r\n\r\n%s", buf[:n])
	})
	target := httpTarget(port, HTTP{Body: `Host: \[::1\]:\d+`})
	target.Address = netip.IPv6Loopback()
	expectation{policy.Success, `200 from \[::1\]:\d+ after .*`}.check(t, once(t, target))
}
