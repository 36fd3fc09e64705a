package testkit

import "testing"

// KnownFailure is the key of the attribute (testing.T.Attr) of a test that has found a known fault of
// the program. Its value describes the fault.
const KnownFailure = "known-failure"

// EndAsKnownFailure makes a test a known failure in its cleanup, so that it never counts as passed.
// Its other checks still run, and still fail it.
func EndAsKnownFailure(t testing.TB, fault string) {
	t.Cleanup(func() {
		t.Attr(KnownFailure, fault)
		t.Skip("known failure: " + fault)
	})
}
