package demo

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

const stopWithin = 10 * time.Second // for a child to end after its signal

// child is a run of a program.
type child struct {
	pid   int
	ended chan struct{} // closed when the process is gone
	err   error         // how it ended; read after ended
}

// nodeCommand prepares a node. It runs until ctx ends, and the kernel kills it if this process dies.
func nodeCommand(ctx context.Context, program, demo, dir string, at site) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, "serve", "--config", filepath.Join(demo, configFile), "--data-dir", dir, "--node", at.node)
	cmd.Env = environment(at.name)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// startChild starts a command with its output in a file. Its Pdeathsig depends on the thread that
// started it (prctl(2), PR_SET_PDEATHSIG), so the thread is kept until the child ends.
func startChild(cmd *exec.Cmd, logPath string) (*child, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return nil, fmt.Errorf("demo: %w", err)
	}
	cmd.Stdout, cmd.Stderr = log, log
	cmd.WaitDelay = stopWithin
	// Ctrl-C goes to the demo only, which then stops its children. On a busy machine, each session also
	// gets its own share of the processors (sched(7), autogroup).
	cmd.SysProcAttr.Setsid = true
	c := &child{ended: make(chan struct{})}
	started := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(c.ended)
		defer func() { _ = log.Close() }()
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		c.pid = cmd.Process.Pid
		started <- nil
		c.err = cmd.Wait()
	}()
	if err := <-started; err != nil {
		<-c.ended
		return nil, fmt.Errorf("demo: %w", err)
	}
	return c, nil
}

// running reports whether there is a child that has not ended.
func (c *child) running() bool {
	if c == nil {
		return false
	}
	select {
	case <-c.ended:
		return false
	default:
		return true
	}
}

// how describes the end of the child, such as "exit status 1".
func (c *child) how() string {
	if c.err != nil {
		return c.err.Error()
	}
	return "exit status 0"
}

// lastLines returns the last n lines of a log.
func lastLines(path string, n int) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
	return string(bytes.Join(lines[max(0, len(lines)-n):], []byte("\n")))
}
