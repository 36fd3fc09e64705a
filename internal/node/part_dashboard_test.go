package node

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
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
	return source.Client(), source.Listener.Addr().String()
}
