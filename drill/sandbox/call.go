package sandbox

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// The calls that every agent serves.
const (
	callPing  = "ping"
	callRun   = "run"
	callShell = "shell"
)

const (
	maxAnswer = 1 << 20 // bytes
	maxOutput = 400     // bytes at the end of a program's output that its error has
)

// Handler is a function that runs inside. Its context ends when the caller gives up.
type Handler func(ctx context.Context, input json.RawMessage) (any, error)

// Handle returns the Handler of a function whose input and output can be encoded as JSON.
func Handle[In, Out any](f func(context.Context, In) (Out, error)) Handler {
	return func(ctx context.Context, input json.RawMessage) (any, error) {
		var in In
		if err := json.Unmarshal(input, &in); err != nil {
			return nil, err
		}
		return f(ctx, in)
	}
}

// request is the first line of a connection.
type request struct {
	Name  string
	Input json.RawMessage
}

type answer struct {
	Output any
	Error  string
}

// Call runs a handler of Main inside, and decodes its result into out, which may be nil.
func (s *Sandbox) Call(ctx context.Context, name string, in, out any) error {
	conn, err := dial(s.folder, name, in)
	if err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("the sandbox has ended: %w", err))
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	a := answer{Output: out}
	if err := json.NewDecoder(io.LimitReader(conn, maxAnswer)).Decode(&a); err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("the sandbox has ended: %w", err))
	}
	if a.Error != "" {
		return errors.New(a.Error)
	}
	return nil
}

// dial connects to the agent and sends a request.
func dial(folder, name string, in any) (*net.UnixConn, error) {
	input, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	conn, err := atSocket(folder, func(a *net.UnixAddr) (*net.UnixConn, error) { return net.DialUnix("unix", nil, a) })
	if err != nil {
		return nil, err
	}
	if err := json.NewEncoder(conn).Encode(request{name, input}); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// serve is the agent.
func serve(handlers map[string]Handler) error {
	// Programs of the same user could otherwise read its memory and its descriptors.
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return err
	}
	file := os.NewFile(listenerFD, socketFile)
	listener, err := net.FileListener(file)
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	all := map[string]Handler{callRun: Handle(run), callPing: func(context.Context, json.RawMessage) (any, error) { return nil, nil }}
	maps.Copy(all, handlers)
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go serveCall(conn, all) // it ends with the process
	}
}

func serveCall(conn net.Conn, handlers map[string]Handler) {
	defer conn.Close()
	input := bufio.NewReader(conn)
	line, _ := input.ReadBytes('\n')
	var q request
	if json.Unmarshal(line, &q) != nil {
		return
	}
	if q.Name == callShell {
		serveShell(q.Input, input, conn)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, input)
		cancel()
	}()
	a := answer{Error: "the sandbox has no function " + q.Name}
	if handle := handlers[q.Name]; handle != nil {
		output, err := handle(ctx, q.Input)
		if a = (answer{Output: output}); err != nil {
			a.Error = err.Error()
		}
	}
	_ = json.NewEncoder(conn).Encode(a) // the caller may have given up
}

// Command is a program to run inside.
type Command struct {
	Argv []string
	Env  []string // beside PATH, HOME and TZ
	Dir  string
	Log  string // file to which its output is appended, also that of the daemons that it leaves
}

// Run runs a program inside until it exits. Daemons that it leaves stay until Close. The error has
// the end of its output.
func (s *Sandbox) Run(ctx context.Context, c Command) error { return s.Call(ctx, callRun, c, nil) }

func run(ctx context.Context, c Command) (any, error) {
	log, err := os.OpenFile(c.Log, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.CommandContext(ctx, c.Argv[0], c.Argv[1:]...)
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = append(os.Environ(), c.Env...), c.Dir, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // so that "kill 0" in a script spares the agent
	if err = cmd.Run(); err == nil {
		return nil, nil
	}
	size, _ := log.Seek(0, io.SeekEnd)
	end, _ := io.ReadAll(io.NewSectionReader(log, max(0, size-maxOutput), maxOutput))
	if text := strings.Join(strings.Fields(string(end)), " "); text != "" {
		err = fmt.Errorf("%w: %s", err, text)
	}
	return nil, err
}
