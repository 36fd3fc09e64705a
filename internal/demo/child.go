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

const stopWithin = 10 * time.Second // for the node to end after SIGTERM

// child is a run of the node.
type child struct {
	pid   int
	ended chan struct{} // closed when the process is gone
	err   error         // how it ended; read after ended
}

// startChild starts the node. It runs until ctx ends, and the kernel kills it if this process dies.
// That signal depends on the thread that started the child (prctl(2), PR_SET_PDEATHSIG), so the
// thread is kept until the child ends.
func startChild(ctx context.Context, program, demo, dir, name string) (*child, error) {
	log, err := os.OpenFile(filepath.Join(dir, logFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return nil, fmt.Errorf("demo: %w", err)
	}
	cmd := exec.CommandContext(ctx, program, "serve", "--config", filepath.Join(demo, configFile), "--data-dir", dir, "--node", name)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopWithin
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Pdeathsig: syscall.SIGKILL,
		Setpgid:   true, // Ctrl-C goes to the demo only, which then stops the node
	}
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
		return nil, fmt.Errorf("start the node: %w", err)
	}
	return c, nil
}

// how describes the end of the child, such as "exit status 1".
func (c *child) how() string {
	if c.err != nil {
		return c.err.Error()
	}
	return "exit status 0"
}

// lastLines returns the last n lines of the node's log.
func lastLines(dir string, n int) string {
	text, err := os.ReadFile(filepath.Join(dir, logFile))
	if err != nil {
		return err.Error()
	}
	lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
	return string(bytes.Join(lines[max(0, len(lines)-n):], []byte("\n")))
}
