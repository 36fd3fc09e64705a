package store_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestVirtualHostS3 runs the conformance suite over TLS with a custom CA, in virtual-host style.
func TestVirtualHostS3(t *testing.T) {
	tier.System(t)
	server := storetest.StartTLSServer(t)
	storetest.Run(t, features, func(t *testing.T) store.Store { return server.Bucket(t, "") })

	settings := server.Settings(t, "")
	settings.CAFile = ""
	for request, err := range requestErrors(t, settings) {
		if _, ok := errors.AsType[x509.UnknownAuthorityError](err); !ok {
			t.Errorf("%s without the CA: %v", request, err)
		}
	}
}

// TestClockSkewS3 sends requests with the clock of synctest, which begins in the year 2000.
func TestClockSkewS3(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	synctest.Test(t, func(t *testing.T) {
		defer server.Kill() // ends the goroutines of idle connections
		for request, err := range requestErrors(t, server.Settings(t, "")) {
			if !errors.Is(err, store.ErrClock) {
				t.Errorf("%s: %v", request, err)
			}
		}
	})
}

// requestErrors returns the result of each kind of request that can be the first one to a bucket.
func requestErrors(t *testing.T, settings store.S3) map[string]error {
	t.Helper()
	b, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	errs := map[string]error{"list": nil}
	for _, err := range b.List(t.Context(), "", "") {
		errs["list"] = err
	}
	_, errs["check"] = store.Check(t.Context(), b)
	_, errs["stat"] = b.Stat(t.Context(), "absent")
	_, _, errs["open"] = b.Open(t.Context(), "absent", store.Range{})
	return errs
}

// slowEnd is a body that takes a while to report its end, so that the response arrives first.
type slowEnd struct {
	io.Reader
	reading atomic.Bool
}

func (r *slowEnd) Read(p []byte) (int, error) {
	r.reading.Store(true)
	defer r.reading.Store(false)
	n, err := r.Reader.Read(p)
	if err == io.EOF {
		<-time.After(300 * time.Millisecond)
	}
	return n, err
}

// TestBodyIsFreeAfterWriteS3 checks that callers can close a body as soon as its write has returned.
func TestBodyIsFreeAfterWriteS3(t *testing.T) {
	tier.System(t)
	const size = 1 << 20
	bucket := storetest.StartServer(t).Bucket(t, "")
	upload, err := bucket.StartUpload(t.Context(), "parts", nil)
	if err != nil {
		t.Fatal(err)
	}
	body := &slowEnd{Reader: bytes.NewReader(make([]byte, size))}
	_, err = bucket.Put(t.Context(), store.Write{Key: "whole", Body: body, Size: size})
	if err != nil || body.reading.Load() {
		t.Errorf("Put: found the error %v and a running read: %t, expected neither", err, body.reading.Load())
	}
	body = &slowEnd{Reader: bytes.NewReader(make([]byte, size))}
	_, err = bucket.PutPart(t.Context(), upload, store.Part{Number: 1, Size: size}, body)
	if err != nil || body.reading.Load() {
		t.Errorf("PutPart: found the error %v and a running read: %t, expected neither", err, body.reading.Load())
	}
}

// TestNewAuthorityS3 replaces the file of the certificate authority after the server has got its new certificate.
func TestNewAuthorityS3(t *testing.T) {
	tier.System(t)
	former, server := storetest.StartTLSServer(t), storetest.StartTLSServer(t)
	settings := server.Settings(t, "renewed")
	settings.CAFile, settings.VirtualHost = former.CAFile, true
	s, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Stat(t.Context(), "a"); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Fatalf("found %v, expected a rejected certificate", err)
	}
	if err := os.Rename(server.CAFile, former.CAFile); err != nil {
		t.Fatal(err)
	}
	_, _ = s.Stat(t.Context(), "a") // it reads the file
	storetest.Put(t, s, "a", "text")
}
