package bounded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	maxOutput = 8 << 10 // bytes of output that are kept

	// maxShown is the number of characters that are shown of both its beginning and its end. Health checks print their
	// result first, but scripts print an error last.
	maxShown = 200

	// linger limits the wait for the output of a dead program, which a child that left its process
	// group may hold open.
	linger = 100 * time.Millisecond
)

// Program is a program to run: without a shell, in the root folder, in a process
// group of its own.
type Program struct {
	Argv  []string // its path and arguments
	Env   []string // all of its environment besides PATH, as NAME=value
	Input []byte   // standard input; nil if it is empty
	// Printed receives the last line of each part of the output of Run, fit for a terminal. It may be nil.
	Printed func(line string)
}

// StartError is why a program could not be started; it wraps the system's error.
type StartError struct{ Err error }

func (e *StartError) Error() string { return "can't be run: " + e.Err.Error() }
func (e *StartError) Unwrap() error { return e.Err }

// Run runs the program until it exits or ctx ends, and then kills the rest of its process group. The
// end of ctx also kills the groups of its descendants, except daemons. It returns stdout and stderr
// on a single line without control characters; long output is shortened in the middle.
// The error is nil for exit status 0. Otherwise it is a StartError, the error of ctx
// or its supervise.StallError if that killed the program, an *exec.ExitError, or an error of input or
// output. New output and activity count as progress of ctx: see ReportActivity.
func (p Program) Run(ctx context.Context) (output string, err error) {
	var last string
	out := excerpt{written: func(part []byte) {
		part = bytes.TrimSpace(part)
		line := oneLine(part[bytes.LastIndexAny(part, "\r\n")+1:])
		if line == "" || line == last { // a script that waits repeats its message
			return
		}
		last = line
		supervise.Progressed(ctx)
		if p.Printed != nil {
			p.Printed(line)
		}
	}}
	err = p.run(ctx, &out, &out)
	return out.String(), err
}

// Output is like Run, but returns stdout unchanged and discards stderr. Output over 8 KiB is shortened in the middle.
func (p Program) Output(ctx context.Context) ([]byte, error) {
	var out excerpt
	err := p.run(ctx, &out, nil)
	return out.text, err
}

func (p Program) run(ctx context.Context, stdout, stderr io.Writer) error {
	cmd := exec.Cmd{
		Path:        p.Argv[0],
		Args:        p.Argv,
		Env:         append([]string{"PATH=" + os.Getenv("PATH")}, p.Env...),
		Dir:         "/",
		Stdout:      stdout,
		Stderr:      stderr,
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true},
		WaitDelay:   linger,
	}
	if p.Input != nil {
		cmd.Stdin = bytes.NewReader(p.Input)
	}
	if err := cmd.Start(); err != nil {
		return &StartError{err}
	}
	group := cmd.Process.Pid
	killed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(killed)
		killWithDescendants(group)
	})
	var measuring supervise.WaitGroup
	defer measuring.Wait()
	running, ended := context.WithCancel(ctx)
	defer ended()
	measuring.Go(ctx, func() { ReportActivity(running, group) })
	// The program is left a zombie until its group is killed, so that its number
	// can't have become another's.
	for unix.Waitid(unix.P_PID, group, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
	if !stop() {
		<-killed
	}
	_ = unix.Kill(-group, unix.SIGKILL)
	err := cmd.Wait()
	switch {
	case ctx.Err() != nil:
		err = supervise.Stalled(ctx, ctx.Err())
	case errors.Is(err, exec.ErrWaitDelay): // it succeeded, but a process that it started still has its output open
		err = nil
	}
	return err
}

// killWithDescendants kills the group of a program, and those that its descendants lead, as timeout(1)
// does. A daemon goes on: it has a session of its own, or its parent has ended.
func killWithDescendants(program int) {
	_ = unix.Kill(-program, unix.SIGSTOP) // a dead process would lose its children to init
	session, _ := unix.Getsid(program)
	for _, pid := range descendants(program) {
		group, _ := unix.Getpgid(pid)
		if own, _ := unix.Getsid(pid); group == pid && own == session {
			_ = unix.Kill(-group, unix.SIGKILL)
		}
	}
	_ = unix.Kill(-program, unix.SIGKILL)
}

// descendants returns those of a process that this user may see. It reads no other processes, because a
// health check waits for it. See proc_tid_children(5).
func descendants(pid int) (found []int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // it may have ended
		for field := range strings.FieldsSeq(string(text)) {
			if child, err := strconv.Atoi(field); err == nil {
				found = append(append(found, child), descendants(child)...)
			}
		}
	}
	return found
}

// excerpt keeps the beginning and the end of the output.
type excerpt struct {
	written func(part []byte) // may be nil
	mu      sync.Mutex
	text    []byte
}

var _ io.Writer = (*excerpt)(nil)

func (x *excerpt) Write(p []byte) (int, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.text = append(x.text, p...)
	if x.written != nil {
		x.written(p)
	}
	if excess := len(x.text) - maxOutput; excess > 0 {
		x.text = slices.Delete(x.text, maxOutput/2, maxOutput/2+excess)
	}
	return len(p), nil
}

// String returns both on one line, fit for a log or a terminal.
func (x *excerpt) String() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return oneLine(x.text)
}

func oneLine(text []byte) string {
	line := strings.Join(strings.Fields(strings.ToValidUTF8(string(text), "?")), " ")
	line = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, line)
	if runes := []rune(line); len(runes) > 2*maxShown {
		return string(runes[:maxShown]) + "..." + string(runes[len(runes)-maxShown:])
	}
	return line
}
