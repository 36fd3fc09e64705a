package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/scloudstack/pharos/integration/lab/host"
)

// Log is the path of a file with the output of programs.
type Log string

// NewLog creates an empty log. If the test fails, it prints the end of the log below the name.
func NewLog(t TB, name string) Log {
	t.Helper()
	f, err := os.CreateTemp("", "pharos-log-")
	must(t, err)
	must(t, f.Close())
	log := Log(f.Name())
	t.Cleanup(func() {
		if t.Failed() {
			log.Print(t, name)
		}
		_ = os.Remove(string(log))
	})
	return log
}

// Text returns the whole log, or the reason why it can't be read.
func (l Log) Text() string {
	text, err := os.ReadFile(string(l))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// Print prints the last lines of the log below a name, unless the log is empty.
func (l Log) Print(t TB, name string) {
	t.Helper()
	if text := strings.TrimSpace(l.Text()); text != "" {
		lines := strings.Split(text, "\n")
		t.Logf("the log of %s ends:\n%s", name, strings.Join(lines[max(0, len(lines)-40):], "\n"))
	}
}

// Start starts a program on a host, or in the network of the test if the host is nil. The output is
// appended to the log. The program is killed when the test ends.
func Start(t TB, on *host.Host, cmd *exec.Cmd, log Log) *host.Process {
	t.Helper()
	f, err := os.OpenFile(string(log), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(t, err)
	defer func() { _ = f.Close() }()
	cmd.Stdout, cmd.Stderr = f, f
	p, err := on.Start(cmd)
	must(t, err)
	t.Cleanup(func() { _ = p.Kill() })
	return p
}

// WhileRunning returns a check that ends the wait at once if a program has exited.
func WhileRunning(p *host.Process, check func() error) func() error {
	return func() error {
		if !p.Running() {
			return Final(fmt.Errorf("process %d has exited: %v", p.PID, p.How()))
		}
		return check()
	}
}

// Gone returns a check that a process has exited and closed its sockets. Its first thread can be a
// zombie while other threads still hold them.
func Gone(pid int) func() error {
	return True(fmt.Sprintf("process %d has exited", pid), func() bool {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return true
		}
		threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		return strings.Contains(string(stat), ") Z ") && len(threads) <= 1
	})
}

// ShortDir returns a temporary folder whose path leaves room for Unix sockets, which have at most 107
// characters.
func ShortDir(t TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "ph")
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// WriteFiles writes texts to files below a folder, by their relative paths.
func WriteFiles(t TB, dir string, texts map[string]string) {
	t.Helper()
	for name, text := range texts {
		path := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(text), 0o600))
	}
}

// Columns is the value of COLUMNS with which pharos breaks no line, so that tests find whole
// sentences. The tests of cmd/pharos check the default width.
const Columns = "100000"

// Program returns the path of pharos: that in $PHAROS, or the result of 'make build'. It also sets
// COLUMNS for all programs that the test starts.
func Program(t TB) string {
	t.Helper()
	must(t, os.Setenv("COLUMNS", Columns))
	path := os.Getenv("PHAROS")
	if path == "" {
		path = Path(t, "bin/pharos")
	}
	path, err := filepath.Abs(path)
	must(t, err)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: run make build first", err)
	}
	return path
}

// Path returns the absolute path of a file of this repository.
func Path(t TB, name string) string {
	t.Helper()
	start, err := os.Getwd()
	must(t, err)
	for dir := start; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return filepath.Join(dir, name)
		}
	}
	t.Fatalf("find %s: %s is not in the repository of Pharos", name, start)
	return ""
}
