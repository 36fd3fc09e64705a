package bounded

import (
	"errors"
	"os"
	"testing"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// TestStallLimit lets programs work for longer than their limit, unless they only wait.
func TestStallLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	const limit = 4 * activityInterval
	for script, stalls := range map[string]bool{
		`for i in $(seq 10); do echo step $i; sleep 1; done`:                                                 false,
		`for i in $(seq 10); do dd if=/dev/zero of="$0" bs=1M count=2 conv=fsync status=none; sleep 1; done`: false,
		`while sleep 1; do echo step 10; done`:                                                               true,
	} {
		t.Run(script, func(t *testing.T) {
			t.Parallel()
			file, err := os.CreateTemp("/var/tmp", "activity") // /tmp may be in memory
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _, _ = file.Close(), os.Remove(file.Name()) }()
			ctx, cancel := supervise.WithStallLimit(t.Context(), limit)
			defer cancel()
			var last string
			output, err := Program{Argv: []string{"/bin/sh", "-c", script, file.Name()}, Printed: func(line string) { last = line }}.Run(ctx)
			if errors.As(err, new(supervise.StallError)) != stalls || err != nil && !stalls || output != "" && last != "step 10" {
				t.Errorf("found %v and the last line %q of %q", err, last, output)
			}
		})
	}
}
