package node

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime/pprof"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

// TestViewersLeaveNoGoroutine opens event streams, each with its own connection, and closes them.
func TestViewersLeaveNoGoroutine(t *testing.T) {
	t.Parallel()
	const viewers, token = 50, "0123456789abcdef0123456789abcdef"
	r := newRig(t)
	r.write("tokens", token+" read wall\n")
	client, address := r.writeCertificate()
	r.extra = fmt.Sprintf("api: {listen: %q, tls: {cert_file: tls.crt, key_file: tls.key}, tokens_file: tokens}\n", address)
	r.writeConfig()
	r.start()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	for range viewers {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/live?since=0", nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+token)
		request.Close = true
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
	}
	if n := viewerGoroutines(t); n < viewers {
		t.Fatalf("found %d goroutines for %d viewers", n, viewers)
	}
	leave()
	testkit.Until(t, "no goroutine of a viewer remains", func() bool {
		client.CloseIdleConnections() // it can keep one despite request.Close
		return viewerGoroutines(t) == 0
	})
}

// viewerGoroutines counts the goroutines of HTTP/2 connections, and those that the dashboard's handlers run or start.
func viewerGoroutines(t *testing.T) (n int) {
	var stacks strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&stacks, 2); err != nil {
		t.Fatal(err)
	}
	for stack := range strings.SplitSeq(stacks.String(), "\n\n") {
		if strings.Contains(stack, "http2") || strings.Contains(stack, "internal/web.") && !strings.Contains(stack, "(*Dashboard).Run") {
			n++
		}
	}
	return n
}

// writeCertificate writes tls.crt and tls.key. It returns an HTTP/2 client that trusts them, and a
// free address for which they are valid.
func (r *rig) writeCertificate() (*http.Client, string) {
	r.t.Helper()
	source := httptest.NewUnstartedServer(nil)
	source.EnableHTTP2 = true
	source.StartTLS()
	defer source.Close()
	key, err := x509.MarshalPKCS8PrivateKey(source.TLS.Certificates[0].PrivateKey)
	if err != nil {
		r.t.Fatal(err)
	}
	r.write("tls.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	r.write("tls.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw})))
	return source.Client(), testkit.FreeAddress(r.t).String()
}

// A copy of the cookie stops working on all nodes, for open event streams, and after a restart without peers.
func TestSignOutEndsTheSessionInTheCluster(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef0123456789abcdef"
	c := newTestCluster(t)
	files := c["a1"]
	files.write("tokens", token+" operate ann\n")
	client, _ := files.writeCertificate()
	defer client.CloseIdleConnections()
	client.Transport.(*http.Transport).TLSClientConfig.ServerName = "example.com"
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	client.Timeout = testTimeout
	config, err := os.ReadFile(files.configPath())
	if err != nil {
		t.Fatal(err)
	}
	port := testkit.FreePort(t)
	files.write("pharos.yaml", fmt.Sprintf("%sapi: {listen: \"{address}:%d\", tls: {cert_file: tls.crt, key_file: tls.key}, tokens_file: tokens}\n", config, port))
	c.start(t, "a1", "b1", "r1")
	const a1, b1 = "127.62.1.1", "127.62.2.1"
	send := func(method, host, path string, cookie *http.Cookie) *http.Response {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, fmt.Sprintf("https://%s:%d%s", host, port, path), strings.NewReader("token="+token))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if cookie != nil {
			r.AddCookie(cookie)
		}
		response, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { response.Body.Close() })
		return response
	}
	stolen, other := send("POST", a1, "/login", nil).Cookies()[0], send("POST", a1, "/login", nil).Cookies()[0]
	streams := []*http.Response{send("GET", a1, "/live?since=0", stolen), send("GET", b1, "/live?since=0", stolen)}
	send("POST", a1, "/logout", stolen)
	for _, stream := range streams {
		text, err := io.ReadAll(stream.Body)
		if err != nil || !strings.HasPrefix(string(text), `data: {"time"`) || !strings.HasSuffix(string(text), "{\"reload\":true}\n\n") {
			t.Fatalf("stream of %s: found %.60q, %v; expected updates and then its end", stream.Request.Host, text, err)
		}
	}
	client.CloseIdleConnections()
	for _, r := range c {
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
	}
	c.start(t, "b1")
	for cookie, want := range map[*http.Cookie]int{stolen: http.StatusUnauthorized, other: http.StatusOK} {
		if got := send("GET", b1, "/v1/caller", cookie).StatusCode; got != want {
			t.Errorf("after the restart of b1: found status %d, expected %d", got, want)
		}
	}
}
