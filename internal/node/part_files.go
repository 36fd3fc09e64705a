package node

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// filesInterval is the time between two attempts to read missing files.
const filesInterval = 5 * time.Second

// filesPart reports the files that other parts lack since the start, and reads them again until they can be used.
func (n *Node) filesPart(*builder) (part, error) {
	return part{
		name: "files", stopWithin: stopWithin,
		run: func(ctx context.Context) error {
			return every(ctx, filesInterval, func() { n.readMissing(ctx) })
		},
		alarms: func() []policy.AlarmStatus {
			var all []policy.AlarmStatus
			for _, p := range n.parts {
				if p.missing != nil {
					all = append(all, p.missing.alarm(policy.AlarmStatus{
						Code: policy.AlarmFileMissing, Severity: policy.Warning, Cause: "files/" + p.name,
						Title:  "started without a file",
						Remedy: "make the file valid, and readable for the user of the service (no reload needed)",
					})...)
				}
			}
			return all
		},
	}, nil
}

// readMissing applies the running settings again to all parts that lack files.
func (n *Node) readMissing(ctx context.Context) {
	for _, p := range n.parts {
		if p.missing == nil {
			continue
		}
		if _, err := p.missing.get(); err == nil || n.loading.lock(ctx) != nil {
			continue
		}
		if err := p.apply(n.state().running.settings); err != nil {
			n.log.Error("can't apply the settings again", "part", p.name, "error", err)
		}
		n.loading.unlock()
	}
}
