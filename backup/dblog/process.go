package dblog

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// program runs in a staged directory as the user of its server, and gets none of the node's environment but PATH.
type program struct {
	argv, env []string
	in        io.Reader
	out       io.Writer
	watch     func(messages []byte) // may be nil
	networked bool                  // it keeps the network of this process
	death     syscall.Signal        // that it gets when this process or the context ends; 0 for SIGKILL
}

// process is a program that was started.
type process struct {
	program
	cmd   *exec.Cmd
	tail  []byte // of its messages
	ended chan struct{}
	// running ends with the process, or with the context of its start.
	running context.Context
	err     error // valid when ended is closed
}

// Write receives the messages.
func (p *process) Write(messages []byte) (int, error) {
	if p.watch != nil {
		p.watch(messages)
	}
	p.tail = append(p.tail[max(0, len(p.tail)-8<<10):], messages...)
	return len(messages), nil
}

func (p *process) wait() error {
	<-p.ended
	return p.err
}

func (d *staged) run(ctx context.Context, what program) error {
	p, err := d.start(ctx, what)
	if err != nil {
		return err
	}
	return p.wait()
}

// start starts a program. Where the host permits it, the program has no network: a replay must not write to foreign tables.
func (d *staged) start(ctx context.Context, what program) (*process, error) {
	p, started := &process{program: what, ended: make(chan struct{})}, make(chan struct{})
	var cancel context.CancelFunc
	p.running, cancel = context.WithCancel(ctx)
	supervise.Go(ctx, func() error {
		runtime.LockOSThread() // the signal of death comes when this thread ends
		defer runtime.UnlockOSThread()
		p.cmd = d.command(ctx, p, !p.networked)
		err := p.cmd.Start()
		if err != nil && !p.networked {
			p.cmd = d.command(ctx, p, false)
			err = p.cmd.Start()
		}
		if err != nil {
			return err
		}
		close(started)
		var measuring supervise.WaitGroup
		defer measuring.Wait()
		alive, ended := context.WithCancel(ctx)
		defer ended()
		measuring.Go(ctx, func() { bounded.ReportActivity(alive, p.cmd.Process.Pid) }) // one statement may take hours
		return p.cmd.Wait()
	}, func(err error) {
		if err != nil {
			p.err = fmt.Errorf("%s: %w: %s", filepath.Base(p.argv[0]), err, reasons(p.tail))
		}
		close(p.ended)
		cancel()
	})
	select {
	case <-started:
		return p, nil
	case <-p.ended:
		return p, p.err
	}
}

func (d *staged) command(ctx context.Context, p *process, isolated bool) *exec.Cmd {
	attributes := &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: d.owner}
	if p.death != 0 {
		attributes.Pdeathsig = p.death
	}
	if isolated {
		attributes.Cloneflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC
	}
	if uid, gid := os.Geteuid(), os.Getegid(); isolated && uid != 0 {
		attributes.Cloneflags |= syscall.CLONE_NEWUSER
		attributes.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		attributes.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
	}
	cmd := exec.CommandContext(ctx, p.argv[0], p.argv[1:]...)
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + d.path, "TMPDIR=" + d.path, "TZ=UTC", "LC_ALL=C"}, p.env...)
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = d.path, p.in, p.out, p, attributes
	cmd.ExtraFiles, cmd.WaitDelay = []*os.File{d.lock}, replies
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, attributes.Pdeathsig) }
	return cmd
}

// reasons returns the errors among the messages of a program, or else its last messages. Servers log their shutdown last.
func reasons(messages []byte) string {
	var found []byte
	for line := range bytes.Lines(messages) {
		for _, level := range []string{"ERROR", "FATAL", "PANIC", "DETAIL"} {
			if bytes.Contains(line, []byte(level)) {
				found = append(found, line...)
				break
			}
		}
	}
	if found == nil {
		found = messages
	}
	return lastLines(string(found))
}

// socket returns a short name for a socket in the directory. Its real path may exceed the limit of 107 bytes.
func (d *staged) socket(name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", d.lock.Fd(), name)
}

// outputOf returns the output of a server for an option such as --version, or "".
func outputOf(server, option string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, server, option).Output() // a server that fails counts as missing
	return string(out)
}
