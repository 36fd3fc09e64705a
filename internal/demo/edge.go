package demo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

const (
	startWithin    = 20 * time.Second       // for a node to be ready
	quickDeath     = 5 * time.Second        // a node that dies sooner counts as failing
	maxQuickDeaths = 3                      // in a row, before the demo gives up
	followEvery    = 200 * time.Millisecond // interval of the status requests
	cutReason      = "the demo's links"     // marks the drills that the demo started
)

// edge runs the node of a site and restarts it when it dies.
type edge struct {
	site
	d *Demo

	mu     sync.Mutex
	killed bool   // by a control command, until revive
	child  *child // nil while the node does not run
	told   bool   // the child has received the cut links
	turned chan struct{}
}

func (e *edge) dir() string { return e.d.nodeDir(e.node) }
func (e *edge) log() string { return filepath.Join(e.dir(), logFile) }

// set kills the node, or lets it run again.
func (e *edge) set(killed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.killed = killed
	if killed && e.child != nil {
		_ = syscall.Kill(e.child.pid, syscall.SIGKILL)
	}
	select {
	case e.turned <- struct{}{}:
	default:
	}
}

// start starts the node. It returns nil if the node is killed.
func (e *edge) start(ctx context.Context) (*child, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.killed {
		return nil, nil
	}
	c, err := startChild(nodeCommand(ctx, e.d.Program, e.d.Dir, e.dir(), e.site), e.log())
	e.child = c
	return c, err
}

// ended clears the child and reports whether it was killed on purpose.
func (e *edge) ended() (onPurpose bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.child, e.told = nil, false
	return e.killed
}

// keep runs the node until ctx ends and restarts it when it dies. A node that was killed on purpose
// stays down until it is revived.
func (e *edge) keep(ctx context.Context) error {
	deaths := 0
	for ctx.Err() == nil {
		begun := time.Now()
		node, err := e.start(ctx)
		if err != nil {
			return err
		}
		if node == nil {
			select {
			case <-ctx.Done():
			case <-e.turned:
			}
			continue
		}
		err = e.follow(ctx, node)
		<-node.ended
		onPurpose := e.ended()
		if err != nil || ctx.Err() != nil {
			return err
		}
		if onPurpose {
			deaths = 0
			continue
		}
		if deaths++; time.Since(begun) > quickDeath {
			deaths = 1
		}
		if deaths >= maxQuickDeaths {
			return fmt.Errorf("%s died %d times (%s); the end of %s:\n%s", e.node, deaths, node.how(), e.log(), lastLines(e.log(), 5))
		}
		e.sayf("died (%s) and is restarted. Its orders and health states are on disk.", node.how())
	}
	return nil
}

// follow prints every change of the node's answers until the node ends.
func (e *edge) follow(ctx context.Context, node *child) error {
	client := api.NewSocketClient(api.SocketPath(e.dir()))
	defer client.Close()
	wait := followEvery
	var last []string
	begun := time.Now()
	for responding, ready := false, false; ; {
		select {
		case <-node.ended:
			return nil
		case <-time.After(wait):
		}
		s, err := client.Status(ctx)
		if err == nil && !responding { // cut links also apply to a node that is not ready yet
			responding = true
			e.d.tellCuts(ctx, e, s.Decision.Blocks)
		}
		overdue := !ready && ctx.Err() == nil && time.Since(begun) > startWithin
		switch {
		case err != nil && overdue:
			return fmt.Errorf("%s is not ready after %s: %w; see %s", e.node, startWithin, err, e.log())
		case err != nil || (!ready && !s.Node.Readiness.Ready):
			continue
		case !ready:
			ready = true
			e.sayf("is ready (process %d).", node.pid)
			e.d.oneReady()
		}
		// The status of databases or of many services costs the node time, which no real node spends.
		wait = followEvery * time.Duration(1+len(s.Decision.Services)/10+4*len(s.Databases))
		if now := answers(s); !slices.Equal(now, last) {
			e.sayChanges(last, now)
			last = now
		}
	}
}

func (e *edge) sayChanges(before, now []string) {
	for _, line := range less(now, before) {
		e.sayf("%s", line)
	}
}

func (e *edge) sayf(format string, args ...any) {
	e.d.sayf("%s  %-6s  %s\n", clock(), e.node, fmt.Sprintf(format, args...))
}

// block starts drills against the sites in far and ends those against the sites in back. It does
// nothing if the node is still starting, because tellCuts follows then.
func (e *edge) block(ctx context.Context, far, back []string) error {
	e.mu.Lock()
	told := e.told
	e.mu.Unlock()
	if !told {
		return nil
	}
	client := api.NewSocketClient(api.SocketPath(e.dir()))
	defer client.Close()
	var all error
	give := func(r api.OrderRequest) {
		r.Kind, r.Reason, r.Wait = policy.KindBlock, cutReason, api.WaitLocal
		if _, err := client.Order(ctx, r); err != nil {
			all = errors.Join(all, fmt.Errorf("%s: %w", e.node, err))
		}
	}
	for _, s := range far {
		give(api.OrderRequest{Key: s, For: api.Duration(policy.MaxBlock)})
	}
	for _, s := range back {
		give(api.OrderRequest{Key: s, Clear: true})
	}
	return all
}

// answers returns the answer of each name with its reason.
func answers(s api.Status) []string {
	var lines []string
	for _, svc := range s.Decision.Services {
		for _, n := range svc.Names {
			why := n.Rule
			if n.Override == "" && svc.Move > 1 {
				why = svc.Cause
			}
			lines = append(lines, fmt.Sprintf("%s → %s  [%s]", n.Name, n.Answer, why))
		}
	}
	return lines
}
