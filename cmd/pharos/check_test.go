package main

import (
	"bytes"
	"testing"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/delegation"
)

// TestCheckDelegationExitCode checks that a difference from the parent zone, such as a DS record of
// a zone without signatures, fails the command, and that a missing answer is reported as such.
func TestCheckDelegationExitCode(t *testing.T) {
	for _, tc := range []struct {
		name   string
		report delegation.Report
		code   int
	}{
		{"as at the parent", delegation.Report{Zone: "shop.example."}, 0},
		{"a DS record at the parent", delegation.Report{Findings: []string{"the parent has a DS record"}}, 1},
		{"no answer from the parent", delegation.Report{Error: "timeout"}, 3},
	} {
		c := &checked{Good: true, Delegation: []delegation.Report{tc.report}}
		a := &app{err: new(bytes.Buffer), getenv: wide}
		var err error
		if verdict := c.verdict(); verdict != nil {
			err = &commandError{verdict}
		}
		if got := a.reportError(&cobra.Command{}, err); got != tc.code {
			t.Errorf("%s: exit code %d, expected %d", tc.name, got, tc.code)
		}
	}
}
