package drill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

const (
	healthyChecks = 3 // in a row, as in a real run
	checkPause    = 200 * time.Millisecond
	maxTLSFile    = 4 << 20
)

// healthRequest has health checks with the files that they need. The sandbox hides those files, and
// its programs can't read the memory of the process that runs the checks.
type healthRequest struct {
	Services []Service
	Files    map[string][]byte // by absolute path
}

func newHealthRequest(services []Service) (q healthRequest, err error) {
	q.Files = map[string][]byte{}
	q.Services = withFiles(services, func(path string) string {
		if q.Files[path] == nil && err == nil {
			q.Files[path], err = bounded.ReadFile(path, maxTLSFile)
		}
		return path
	})
	return q, err
}

// withFiles returns a copy of services in which replace has changed the absolute paths of the TLS files.
func withFiles(services []Service, replace func(path string) string) []Service {
	change := func(t probe.TLS) probe.TLS {
		for _, name := range []*string{&t.CAFile, &t.CertFile, &t.KeyFile} {
			if filepath.IsAbs(*name) {
				*name = replace(*name)
			} else if *name != "" {
				path, _ := filepath.Abs(filepath.Join(t.Dir, *name))
				*name = replace(path)
			}
		}
		return t
	}
	services = slices.Clone(services)
	for i := range services {
		services[i].Checks = slices.Clone(services[i].Checks)
		for j := range services[i].Checks {
			if c := &services[i].Checks[j].Check; c.HTTP != nil {
				c.HTTP = new(*c.HTTP)
				c.HTTP.TLS = change(c.HTTP.TLS)
			} else if c.TCP != nil && c.TCP.TLS != nil {
				c.TCP = new(*c.TCP)
				c.TCP.TLS = new(change(*c.TCP.TLS))
			}
		}
	}
	return services
}

// longest returns the time that the slowest check can need to pass.
func (q healthRequest) longest() (d time.Duration) {
	for _, s := range q.Services {
		for _, t := range s.Checks {
			d = max(d, (healthyChecks+1)*max(checkPause, t.Timeout))
		}
	}
	return d
}

// checkHealth runs in the sandbox. It returns a text for each service that is not healthy.
func checkHealth(ctx context.Context, q healthRequest) (failed []string, err error) {
	inMemory := map[string]string{}
	for path, content := range q.Files {
		fd, err := unix.MemfdCreate("tls", unix.MFD_CLOEXEC)
		if err != nil {
			return nil, err
		}
		file := os.NewFile(uintptr(fd), path)
		defer file.Close()
		if _, err := file.Write(content); errors.Join(err, file.Chmod(0o600)) != nil {
			return nil, fmt.Errorf("%s does not fit into memory", path)
		}
		inMemory[path] = fmt.Sprintf("/proc/self/fd/%d", fd)
	}
	services := withFiles(q.Services, func(path string) string { return inMemory[path] })
	reasons, err := runChecks(ctx, services)
	for _, s := range services {
		if i := slices.IndexFunc(s.Checks, func(t probe.Target) bool { return reasons[t.ID] != "" }); i >= 0 {
			failed = append(failed, fmt.Sprintf("%s is not healthy: %s", s.ID, strings.TrimSpace(reasons[s.Checks[i].ID])))
		}
	}
	return failed, err
}

// runChecks runs each check until it has failed once, or has passed often enough. It returns the reasons of the failures.
func runChecks(ctx context.Context, services []Service) (map[policy.TargetID]string, error) {
	targets, left, reasons := map[policy.TargetID]probe.Target{}, map[policy.TargetID]int{}, map[policy.TargetID]string{}
	for _, s := range services {
		for _, t := range s.Checks {
			t.Interval, t.Jitter = max(checkPause, t.Timeout), 0
			targets[t.ID], left[t.ID] = t, healthyChecks
		}
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var mu sync.Mutex // guards left and reasons
	prober := probe.New(probe.Config{}, func(o policy.Observation) {
		mu.Lock()
		defer mu.Unlock()
		if left[o.Target] > 0 && o.Outcome != policy.Success {
			reasons[o.Target], left[o.Target] = o.Reason+" ", 0 // never empty
		}
		left[o.Target]--
		if left[o.Target] <= 0 {
			delete(left, o.Target)
		}
		if len(left) == 0 {
			stop()
		}
	}, slog.New(slog.DiscardHandler), nil)
	prober.Set(slices.Collect(maps.Values(targets)))
	return reasons, errors.Join(prober.Run(running), ctx.Err())
}

// KeyFile returns the path of the private key that a check uses, or "".
func KeyFile(t probe.Target) string {
	var tls probe.TLS
	if c := t.Check; c.HTTP != nil {
		tls = c.HTTP.TLS
	} else if c.TCP != nil && c.TCP.TLS != nil {
		tls = *c.TCP.TLS
	}
	if tls.KeyFile == "" || filepath.IsAbs(tls.KeyFile) {
		return tls.KeyFile
	}
	return filepath.Join(tls.Dir, tls.KeyFile)
}
