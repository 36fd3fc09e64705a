package symlinks

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	appUser, nodeUser = 61001, 61002

	roleVariable = "TEST_ROLE" // makes the test program the application or the node
	dataset      = "a/b/c"     // the same path exists below the folders app and secret
	secretSize   = 100_000     // no file of the application is as large
)

// parts are the entries that the application replaces by links: all parts of the path, and entries of the dataset.
var parts = []string{"a", "a/b", dataset, dataset + "/file", dataset + "/folder"}

func TestMain(m *testing.M) {
	var err error
	switch role := os.Getenv(roleVariable); role {
	case "":
		os.Exit(m.Run())
	case "app":
		err = swapLinks(os.Args[1], os.Args[2])
	default:
		err = repeat(work[role], os.Args[1])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A user who swaps links in each part of a path gains no file, and changes none outside of its own.
func TestSwappedLinks(t *testing.T) {
	tier.System(t)
	// The capabilities of the drop-ins files.conf and restore-files.conf.
	reads := []uintptr{unix.CAP_DAC_READ_SEARCH}
	writes := []uintptr{unix.CAP_CHOWN, unix.CAP_DAC_OVERRIDE, unix.CAP_FOWNER, unix.CAP_FSETID}
	for _, c := range []struct {
		work         string
		capabilities []uintptr
		swaps        int // of each part
	}{
		{"open", writes, 10_000},
		{"backup", reads, 2_000},
		{"restore", writes, 2_000},
	} {
		t.Run(c.work+"-as-root", func(t *testing.T) { race(t, c.work, c.swaps, root, nil) })
		t.Run(c.work+"-as-user", func(t *testing.T) { race(t, c.work, c.swaps, nodeUser, c.capabilities) })
	}
}

const root = 0

// race lets a node work until the application has swapped each part so many times.
func race(t *testing.T, work string, swaps int, user uint32, capabilities []uintptr) {
	top := makeHost(t)
	before := describe(t, top+"/secret")
	node := start(t, work, user, capabilities, top)
	node.await(t) // until it is ready
	app := start(t, "app", appUser, nil, top, strconv.Itoa(swaps))
	app.await(t)
	must(t, node.input.Close())
	t.Log(node.await(t))
	must(t, errors.Join(node.Wait(), app.Process.Kill()))
	if diff := cmp.Diff(before, describe(t, top+"/secret")); diff != "" {
		t.Errorf("the files of root have changed (-before +after):\n%s", diff)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// makeHost returns a folder with the folders app, node and secret, which belongs to root.
func makeHost(t *testing.T) string {
	top := testkit.ShortDir(t)
	secret := strings.Repeat("s", secretSize)
	testkit.WriteFiles(t, top, map[string]string{
		"app/" + dataset + "/file": "text", "app/" + dataset + "/folder/file": "text",
		"secret/" + dataset + "/file": secret, "secret/" + dataset + "/folder/file": secret,
	})
	must(t, errors.Join(os.Chmod(top, 0o755), os.Mkdir(top+"/node", 0o700), os.Chown(top+"/node", nodeUser, nodeUser)))
	must(t, filepath.WalkDir(top+"/app", func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Chown(path, appUser, appUser))
	}))
	return top
}

// describe returns the entries of a tree with the times of their last change of any kind.
func describe(t *testing.T, top string) map[string]unix.Timespec {
	all := map[string]unix.Timespec{}
	must(t, filepath.WalkDir(top, func(path string, _ fs.DirEntry, err error) error {
		var s unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &s))
		all[path] = s.Ctim
		return err
	}))
	return all
}

type process struct {
	*exec.Cmd
	input  io.Closer
	output *bufio.Reader
}

func start(t *testing.T, role string, user uint32, capabilities []uintptr, args ...string) process {
	cmd := exec.Command("/proc/self/exe", args...) // other users can't reach its folder
	cmd.Env, cmd.Dir, cmd.Stderr = []string{roleVariable + "=" + role}, "/", os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}, AmbientCaps: capabilities}
	input, err := cmd.StdinPipe()
	must(t, err)
	output, err := cmd.StdoutPipe()
	must(t, errors.Join(err, cmd.Start()))
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()
	})
	return process{cmd, input, bufio.NewReader(output)}
}

// await returns the next line of the process.
func (p process) await(t *testing.T) string {
	t.Helper()
	line, err := p.output.ReadString('\n')
	if err != nil {
		t.Fatalf("the process with %s has ended: %v", p.Env[0], p.Wait())
	}
	return line
}

// swapLinks replaces each part in turn by a link to the same part below the folder secret, for a moment.
// It prints a line after a number of rounds, and continues until it is killed.
func swapLinks(top, rounds string) error {
	for round := 1; ; round++ {
		for _, part := range parts {
			path := top + "/app/" + part
			aside := path + ".aside"
			if err := os.Symlink(top+"/secret/"+part, aside); err != nil {
				return err
			}
			for range 2 {
				// It fails while a restore replaces the entry.
				_ = unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, aside, unix.RENAME_EXCHANGE)
				pause := unix.NsecToTimespec(rand.Int64N(int64(50 * time.Microsecond)))
				_ = unix.Nanosleep(&pause, nil) // time.Sleep takes a millisecond
			}
			// A restore may have put a folder there that the application can't empty.
			if err := os.Rename(aside, fmt.Sprint(aside, round)); err == nil {
				_ = os.RemoveAll(fmt.Sprint(aside, round))
			}
		}
		if strconv.Itoa(round) == rounds {
			fmt.Println("done")
		}
	}
}
