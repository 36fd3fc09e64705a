// Package testkit has the parts that all tests share: it starts nodes, waits for conditions, finds
// free ports, and prints logs after a failure.
//
// A node is ready when it has started all its parts. It then answers DNS queries and takes
// commands. See Ready.
//
// Every program and port belongs to a test, and is released when that test ends. The package imports
// no part of Pharos, so the tests of every package may use it.
package testkit

// TB is the part of testing.TB that this package and the lab need. Both also run outside of tests.
type TB interface {
	Helper()
	Cleanup(func())
	Failed() bool
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

func must(t TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}
