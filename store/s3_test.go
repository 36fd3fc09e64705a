package store_test

import (
	"crypto/x509"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestVirtualHostS3 runs the conformance suite over TLS with a custom CA, in virtual-host style.
func TestVirtualHostS3(t *testing.T) {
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
