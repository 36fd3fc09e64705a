package alert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// execReceiver runs a program for each event, with the event as JSON on standard input.
type execReceiver struct{ argv []string }

func (execReceiver) Close() {}

// send runs the program. It succeeds if the exit status is 0. On a timeout it kills the whole
// process group.
func (p execReceiver) send(ctx context.Context, e Event) error {
	content, err := json.Marshal(e)
	if err != nil {
		return permanentError{err}
	}
	output, err := bounded.Program{
		Argv: p.argv,
		Env: []string{
			"PHAROS_CAUSE=" + policy.Printable(e.Cause), "PHAROS_STATE=" + string(e.State), "PHAROS_CLUSTER=" + e.Cluster,
			"PHAROS_CODE=" + policy.Printable(string(e.Code)), "PHAROS_SEVERITY=" + policy.Printable(string(e.Severity)),
		},
		Input: append(content, '\n'),
	}.Run(ctx)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ctx.Err()):
		return fmt.Errorf("%s was killed: it took too long%s", p.argv[0], words.Prefix(": ", output))
	}
	return fmt.Errorf("%s: %w%s", p.argv[0], err, words.Prefix(": ", output))
}
