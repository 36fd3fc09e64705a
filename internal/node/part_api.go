package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

func (n *Node) apiPart(b *builder) (part, error) {
	server := api.New(b.settings.API, n, n.log.With("part", "api"), b.reg)
	n.dashboard.Register(server)
	tried := make(chan struct{})
	a := &apiFault{log: n.log, tried: sync.OnceFunc(func() { close(tried) })}
	return part{
		name: "api", ready: tried,
		run: func(ctx context.Context) error {
			server.Run(ctx, a.report)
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
			return a.alarm(policy.AlarmStatus{
				Code: policy.AlarmAPIFailing, Severity: policy.Warning, Cause: "api",
				Title: "the API is not completely available", Advice: retryAdvice,
			})
		},
	}, nil
}

// locateFileErrors adds the positions in the configuration to errors in files of the API. It
// returns any other error unchanged.
func locateFileErrors(s *config.Settings, err error) error {
	var files api.FileErrors
	if errors.As(err, &files) {
		return s.FileProblems(files)
	}
	return err
}

// apiFault is the reason why the API is not completely open. The node starts without it: files of
// the API, an occupied port or the data folder must not stop DNS.
type apiFault struct {
	fault
	log   *slog.Logger
	tried func() // after the first attempt to open the API, the next part starts
}

// report records the result of an attempt to open the API.
func (a *apiFault) report(err error) {
	if _, before := a.get(); err != nil && (before == nil || before.Error() != err.Error()) {
		a.log.Error("can't open the API completely; DNS continues", "error", err)
	}
	a.set(err)
	a.tried()
}
