package sandbox

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

func TestMain(m *testing.M) {
	Main(map[string]Handler{"dial": Handle(func(_ context.Context, to [2]string) (any, error) {
		conn, err := net.DialTimeout(to[0], to[1], 5*time.Second)
		if err == nil {
			err = conn.Close()
		}
		return nil, err
	})})
	if folder := os.Getenv("TEST_NODE"); folder != "" {
		node(folder)
	}
	m.Run()
}

// node leaves a daemon and files that are hard to remove in a sandbox, and waits to be killed.
func node(folder string) {
	s, err := Start(context.Background(), Config{Folder: folder})
	if err == nil {
		err = s.Run(context.Background(), script(s, `mkdir -p a/b; touch a/b/c; chmod 0 a/b a; setsid flock held sleep 1000 &
			while flock -n held true; do sleep 0.01; done`))
	}
	fmt.Println(err)
	_, _ = io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

func script(s *Sandbox, text string) Command {
	return Command{Argv: []string{"/bin/sh", "-ec", text}, Dir: s.Dir(), Log: filepath.Join(s.Dir(), "log")}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func start(t *testing.T, cfg Config) *Sandbox {
	t.Helper()
	cfg.Folder = filepath.Join(t.TempDir(), "drills", "one")
	s, err := Start(limited(t), cfg)
	must(t, err)
	t.Cleanup(func() { s.Close(); must(t, Clean(cfg.Folder)) })
	return s
}

// visibleDir returns a directory that is not below /tmp, which no sandbox has.
func visibleDir(t *testing.T) string {
	if dir := os.Getenv("TEST_VISIBLE"); dir != "" {
		return dir
	}
	cache, err := os.UserCacheDir()
	must(t, errors.Join(err, os.MkdirAll(cache, 0o700)))
	if os.Getuid() == 0 {
		cache = "/var/lib" // other users can reach it
	}
	dir, err := os.MkdirTemp(cache, "pharos-test-")
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func TestNothingEscapes(t *testing.T) {
	tier.System(t)
	host := visibleDir(t)
	t.Setenv("SECRET", "of-the-node")
	for _, dir := range []string{"plain", "etc", "state"} {
		must(t, os.Mkdir(filepath.Join(host, dir), 0o700))
		must(t, os.WriteFile(filepath.Join(host, dir, "file"), []byte("text"), 0o600))
		must(t, unix.Mkfifo(filepath.Join(host, dir, "pipe"), 0o600))
	}
	must(t, errors.Join(os.WriteFile(host+"/etc/key", nil, 0o600), os.Symlink("etc/key", host+"/link")))
	pipe, err := os.OpenFile(host+"/plain/pipe", os.O_RDWR, 0) // with a reader, it can be opened without waiting
	must(t, err)
	defer pipe.Close()
	s := start(t, Config{
		Hide:     []string{host + "/link", host + "/state", host + "/etc/later"},
		Gateways: []netip.Prefix{netip.MustParsePrefix("10.1.8.1/24")}, Addresses: []netip.Addr{netip.MustParseAddr("10.1.9.20")},
	})
	must(t, os.WriteFile(host+"/etc/later", nil, 0o600))

	for _, at := range [][2]string{
		{"tcp", "127.0.0.1:0"}, {"unix", host + "/plain/sock"}, {"unix", host + "/etc/sock"}, {"unix", t.TempDir() + "/sock"}, {"unix", "@" + host},
	} {
		l, err := net.Listen(at[0], at[1])
		must(t, err)
		if s.Call(limited(t), "dial", [2]string{at[0], l.Addr().String()}, nil) == nil {
			t.Errorf("%s is reachable", l.Addr())
		}
		_ = l.Close()
	}
	for text, works := range map[string]bool{
		"echo x >file; echo x >/tmp/x; echo x >/run/x; echo x >/dev/shm/x; echo x >/dev/null": true,
		"cat $H/plain/file $H/etc/file /etc/passwd":                                           true,
		"ip route get 10.1.8.7 | grep 'dev drill'; ip route get 10.1.9.20 | grep local":       true,
		"grep 1 /proc/sys/net/ipv4/ip_forward; ip address add 10.1.8.10/24 dev drill":         true,
		"test $(id -u) != 0; grep 'NoNewPrivs:.1' /proc/self/status":                          true,

		"ip route get 192.0.2.1":                                    false,
		"echo x >$H/plain/file":                                     false,
		"echo x >$H/etc/file":                                       false,
		"touch $H/plain/new || touch $H/new || touch /new":          false,
		"chmod 666 $H/etc/file || chmod 666 /dev/null":              false,
		"dd if=/etc/passwd of=$H/plain/pipe oflag=nonblock":         false,
		"test -e $H/etc/pipe":                                       false,
		"cat $H/etc/key || cat $H/link || cat $H/etc/later":         false,
		"ls $H/state || ls ../pid || ls ../agent.sock":              false,
		"env | grep SECRET || grep -a SECRET /proc/[0-9]*/environ":  false,
		"ls /proc/1/root/ || ls /proc/$PPID/root/":                  false,
		"readlink /proc/1/fd/0 || readlink /proc/$PPID/exe":         false,
		"test -w /proc/sys/kernel/core_pattern":                     false,
		"test -w /proc/sysrq-trigger || test -w /.pharos/pharos":    false,
		"umount -l $H/plain || umount -l /proc/sys":                 false,
		"mount -o remount,bind,rw $H/etc/file":                      false,
		"unshare -Urm mount -o remount,bind,rw $H/etc/file":         false,
		"unshare -Urm umount -l /proc/sys":                          false,
		"unshare -Urmpf mount -t proc proc /proc":                   false,
		"grep -a -l 'test[.]timeout' /proc/[0-9]*/cmdline | grep .": false,
	} {
		if err := s.Run(limited(t), script(s, ": >log; H="+host+"; "+text)); (err == nil) != works {
			t.Errorf("%s: found the error %v, expected that it works: %t", text, err, works)
		}
	}
}

// TestAsOrdinaryUser repeats the other tests without root.
func TestAsOrdinaryUser(t *testing.T) {
	tier.System(t)
	const user = 54321
	dir := visibleDir(t)
	program, err := os.ReadFile("/proc/self/exe")
	must(t, errors.Join(err, os.Chown(dir, user, user), os.WriteFile(dir+"/test", program, 0o755)))
	cmd := exec.CommandContext(limited(t), dir+"/test", "-test.timeout=1m", "-test.skip=^"+t.Name()+"$")
	cmd.Dir, cmd.Env = dir, []string{"PATH=/usr/bin:/bin", "TEST_VISIBLE=" + dir, tier.Variable + "=" + string(tier.Current())}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestNothingIsLeftOfAKilledNode(t *testing.T) {
	tier.System(t)
	folder := filepath.Join(t.TempDir(), "one")
	cmd := exec.CommandContext(limited(t), "/proc/self/exe")
	cmd.Env = append(os.Environ(), "TEST_NODE="+folder)
	_, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	must(t, errors.Join(errIn, errOut, cmd.Start()))
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "<nil>\n" {
		t.Fatal(line)
	}
	held, err := os.Open(filepath.Join(folder, dataFolder, "held"))
	must(t, err)
	defer held.Close()
	if Clean(folder) == nil {
		t.Fatal("a running sandbox counts as removed")
	}
	_, _ = cmd.Process.Kill(), cmd.Wait()
	for ctx := limited(t); Clean(folder) != nil; time.Sleep(10 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatal(Clean(folder))
		}
	}
	if err := unix.Flock(int(held.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		t.Errorf("the daemon still has its lock: %v", err)
	}
}

func TestShellAndErrors(t *testing.T) {
	tier.System(t)
	s := start(t, Config{})
	for terminal, want := range map[Terminal]string{{}: "no terminal", {"xterm", 30, 90}: "30 90"} {
		in, keys := io.Pipe() // it stays open, like a keyboard
		go func() { _, _ = io.WriteString(keys, "stty size || echo no 'terminal'; pwd; exit\n") }()
		var out strings.Builder
		must(t, errors.Join(Shell(limited(t), s.folder, terminal, in, &out), keys.Close()))
		if !strings.Contains(out.String(), want) || !strings.Contains(out.String(), s.Dir()) {
			t.Errorf("found %q, expected %q and the directory", &out, want)
		}
	}
	if err := s.Run(limited(t), script(s, "echo no license; exit 3")); fmt.Sprint(err) != "exit status 3: no license" {
		t.Errorf("found the error %v", err)
	}
}
