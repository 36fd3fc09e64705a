package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Terminal describes the terminal of an operator. The zero value means that there is none.
type Terminal struct {
	Type          string // $TERM
	Rows, Columns uint16
}

type shellRequest struct {
	Terminal
	Dir string
}

// Shell runs a shell in the sandbox of a folder until it exits. Only bytes are passed on: with the
// descriptor of the operator's terminal, a program inside could go on reading it.
func Shell(ctx context.Context, folder string, t Terminal, in io.Reader, out io.Writer) error {
	conn, err := dial(folder, callShell, shellRequest{t, filepath.Join(resolve(folder), dataFolder)})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	go func() { // a read of standard input can't be interrupted, so it ends with the process
		_, _ = io.Copy(conn, in)
		_ = conn.CloseWrite()
	}()
	if _, err = io.Copy(out, conn); errors.Is(err, syscall.ECONNRESET) { // the shell has left some input unread
		return nil
	}
	return err
}

func serveShell(input json.RawMessage, in io.Reader, out io.Writer) {
	var q shellRequest
	err := json.Unmarshal(input, &q)
	cmd := exec.Command("/bin/sh")
	if bash, missing := exec.LookPath("bash"); missing == nil {
		cmd = exec.Command(bash, "--norc")
	}
	cmd.Dir, cmd.Env = q.Dir, append(os.Environ(), "TERM="+q.Type, "PS1=drill$ ")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	switch {
	case err != nil:
	case q.Terminal == Terminal{}:
		cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = in, out, out, shellLinger
		err = withoutWaitingForInput(cmd)
	default:
		err = runOnTerminal(cmd, q.Terminal, in, out)
	}
	if err != nil {
		fmt.Fprintln(out, "the shell can't be started:", err)
	}
}

// shellLinger limits the wait for output after the end of a shell, which a daemon may keep open.
const shellLinger = 200 * time.Millisecond

// withoutWaitingForInput runs a command, and returns at its end even if its input has not ended.
func withoutWaitingForInput(cmd *exec.Cmd) error {
	in := cmd.Stdin
	cmd.Stdin = nil
	pipe, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(pipe, in)
		_ = pipe.Close()
	}()
	_ = cmd.Wait() // the status of the last command
	return nil
}

func runOnTerminal(cmd *exec.Cmd, t Terminal, in io.Reader, out io.Writer) error {
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	err = errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0), unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: t.Rows, Col: t.Columns}))
	master := os.NewFile(uintptr(fd), "ptmx")
	defer master.Close()
	if err != nil {
		return err
	}
	terminal, err := os.OpenFile("/dev/pts/"+strconv.Itoa(int(number)), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr.Setctty = terminal, terminal, terminal, true
	if err := errors.Join(cmd.Start(), terminal.Close()); err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(master, in)
		_ = master.Close() // a hangup, which ends the shell
	}()
	go func() {
		_ = cmd.Wait()
		_ = master.SetReadDeadline(time.Now().Add(shellLinger))
	}()
	_, _ = io.Copy(out, master) // it ends with an error
	return nil
}
