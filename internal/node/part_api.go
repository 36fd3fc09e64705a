package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
)

func (n *Node) apiPart(b *builder) (part, error) {
	server := api.New(b.settings.API, n, n.log.With("part", "api"), b.reg)
	server.KeepSignOuts(b.stored.Marks.SignOuts, func(all []byte) { n.disk.Mark(disk.Marks{SignOuts: all}) })
	n.dashboard.Register(server)
	tried := make(chan struct{})
	startNext := sync.OnceFunc(func() { close(tried) })
	// Files of the API, an occupied port or the data folder must not stop DNS.
	var incomplete fault
	attempted := func(err error) {
		if incomplete.set(err) && err != nil {
			n.log.Error("can't open the API completely; DNS continues", "error", err)
		}
		startNext()
	}
	return part{
		name: "api", ready: tried,
		run: func(ctx context.Context) error {
			server.Run(ctx, attempted)
			return nil
		},
		fixed: func(s *config.Settings) []setting { return []setting{{"api.socket", s.API.Socket}} },
		check: func(s *config.Settings) error {
			if found := api.CheckFiles(s.API); len(found) > 0 {
				return s.FileProblems(found)
			}
			return nil
		},
		apply: func(s *config.Settings) error { return locateFileErrors(s, server.Reconfigure(s.API)) },
		alarms: func() []policy.AlarmStatus {
			return slices.Concat(panicAlarm("api", server.Panics()), server.ExpiryAlarms(clock()), incomplete.alarm(policy.AlarmStatus{
				Code: policy.AlarmAPIFailing, Severity: policy.Warning, Cause: "api",
				Title:  "the API is not completely available",
				Remedy: retryAdvice,
			}))
		},
		report: func() any { // with the sign-outs of other nodes, which may be lost before all nodes have them
			for _, s := range n.reports.sections[[]api.SignOuts]("api") {
				server.AddSignOuts(s.Value)
			}
			return server.SignOuts(time.Now())
		},
		metrics: func(out scrape) { out.counter(descPanics, server.Panics().Count, "api") },
	}, nil
}

// locateFileErrors adds the positions in the configuration to errors in files of the API. It
// returns any other error unchanged.
func locateFileErrors(s *config.Settings, err error) error {
	if files, ok := errors.AsType[api.FileErrors](err); ok {
		return s.FileProblems(files)
	}
	return err
}
