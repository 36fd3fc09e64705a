package store

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const (
	transferSize = 1 << 20
	transferStep = 128 << 10
)

// paced pauses before each transferStep of a reader.
type paced struct {
	io.Reader
	pause time.Duration
	done  int
}

func (p *paced) Read(b []byte) (int, error) {
	if p.done%transferStep == 0 && p.done < transferSize {
		time.Sleep(p.pause)
	}
	n, err := p.Reader.Read(b[:min(len(b), transferStep-p.done%transferStep)])
	p.done += n
	return n, err
}

func zeros() *bytes.Reader { return bytes.NewReader(make([]byte, transferSize)) }

func objectHeaders(w http.ResponseWriter, size int) {
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	w.Header().Set("Content-Length", strconv.Itoa(size))
}

// readObject reads an object with pauses, and returns its length.
func readObject(ctx context.Context, s Store, pause time.Duration) (int64, error) {
	body, _, err := s.Open(ctx, "key", Range{})
	if err != nil {
		return 0, err
	}
	defer func() { _ = body.Close() }()
	return io.Copy(io.Discard, &paced{Reader: body, pause: pause})
}

// TestSlowTransfersAreNoStalls has a server that is slow, or a caller that pauses far longer than the limit.
func TestSlowTransfersAreNoStalls(t *testing.T) {
	for _, pauses := range []struct{ server, caller time.Duration }{{responseTimeout - time.Second, 0}, {0, time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			b := bucketBehind(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPut {
					_, _ = io.CopyN(io.Discard, &paced{Reader: r.Body, pause: pauses.server}, transferSize)
					return
				}
				objectHeaders(w, transferSize)
				_, _ = io.CopyN(w, &paced{Reader: zeros(), pause: pauses.server}, transferSize)
			})
			if _, err := b.Put(t.Context(), Write{Key: "key", Body: &paced{Reader: zeros(), pause: pauses.caller}, Size: transferSize}); err != nil {
				t.Errorf("%+v: upload: %v", pauses, err)
			}
			if n, err := readObject(t.Context(), b, pauses.caller); err != nil || n != transferSize {
				t.Errorf("%+v: read %d bytes: %v", pauses, n, err)
			}
		})
	}
}

// TestStalledTransfers has a server that stops in the middle of the first request, or of all requests.
func TestStalledTransfers(t *testing.T) {
	for name, transfer := range map[string]func(context.Context, Store) error{
		"upload": func(ctx context.Context, s Store) error {
			return errorOf(s.Put(ctx, Write{Key: "key", Body: zeros(), Size: transferSize}))
		},
		"download": func(ctx context.Context, s Store) error { return errorOf(readObject(ctx, s, 0)) },
	} {
		for _, always := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var requests atomic.Int32
				s := WithRetries(bucketBehind(t, func(w http.ResponseWriter, r *http.Request) {
					if r.Method == http.MethodGet {
						objectHeaders(w, transferSize)
						_ = http.NewResponseController(w).Flush()
					}
					if requests.Add(1) == 1 || always {
						_, _ = io.CopyN(io.Discard, r.Body, transferStep)
						<-t.Context().Done()
					} else if _, _ = io.Copy(io.Discard, r.Body); r.Method == http.MethodGet {
						_, _ = io.Copy(w, zeros())
					}
				}))
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				begun := time.Now()
				switch err := transfer(ctx, s); {
				case always && (!errors.Is(err, ErrUnavailable) || errors.Is(err, context.Canceled) || ctx.Err() != nil):
					t.Errorf("%s: found %v, expected an unavailable store", name, err)
				case !always && (err != nil || time.Since(begun) > responseTimeout+time.Second):
					t.Errorf("%s: found %v after %s, expected a second attempt", name, err, time.Since(begun))
				}
			})
		}
	}
}

// TestBucketsUseOneConnectionForEachRequest has a server that prefers HTTP/2.
func TestBucketsUseOneConnectionForEachRequest(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	transport := check(newTransport(""))
	transport.TLSClientConfig.InsecureSkipVerify = true
	resp := check((&http.Client{Transport: transport}).Get(server.URL))
	if _ = resp.Body.Close(); resp.ProtoMajor != 1 {
		t.Errorf("found %s, expected HTTP/1.1", resp.Proto)
	}
}
