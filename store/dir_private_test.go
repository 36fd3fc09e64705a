package store

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// secretRecords can name files, or have their contents. publicRecords are needed by processes of other users.
var (
	secretRecords = []string{Leases + "uploads", Generations + "uploads/a/b", Folder + "knowledge/uploads", Folder + "conflicts/uploads/a"}
	publicRecords = []string{Runs + "uploads/phase", Restores + "uploads/marker"}
)

func directoryWithRecords(t *testing.T) *directory {
	d := check(newDirectory(t.TempDir(), nil))
	for _, key := range append(secretRecords, publicRecords...) {
		check(d.Put(t.Context(), Write{Key: key, Body: strings.NewReader("")}))
	}
	return d
}

func TestNewRecordsArePrivate(t *testing.T) {
	d := directoryWithRecords(t)
	for _, key := range secretRecords {
		if mode := modeOf(t, d.root, Folder, strings.Split(key, "/")[1]); mode != 0o700 {
			t.Errorf("%s is below a folder with the mode %v", key, mode)
		}
	}
}

func TestApplicationReadsOnlyMarkers(t *testing.T) {
	tier.System(t)
	const application = 33
	for _, change := range []string{"true", "chmod -R a+rX .", "chown -R 33:33 .", "chgrp -R 33 . && chmod -R g+rwX ."} {
		d := directoryWithRecords(t)
		run := func(user uint32, args ...string) error {
			cmd := exec.Command(args[0], args[1:]...)
			cmd.Dir, cmd.SysProcAttr = d.root, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
			return cmd.Run()
		}
		if err := run(0, "sh", "-c", "chmod 755 . .. && "+change); err != nil {
			t.Fatal(err)
		}
		if err := Protect(d.root, true); err != nil {
			t.Fatal(err)
		}
		for _, key := range secretRecords {
			if run(application, "cat", key) == nil {
				t.Errorf("after %s, the application can read %s", change, key)
			}
		}
		for _, key := range publicRecords {
			if err := run(application+1, "cat", key); err != nil {
				t.Errorf("after %s, a second node can't read %s: %v", change, key, err)
			}
		}
	}
}

func TestProtectLeavesAnotherNodeItsRecords(t *testing.T) {
	tier.System(t)
	const otherNode = 34
	d := directoryWithRecords(t)
	if err := exec.Command("chown", "-R", fmt.Sprint(otherNode), d.root).Run(); err != nil {
		t.Fatal(err)
	}
	if err := Protect(d.root, false); err != nil {
		t.Fatal(err)
	}
	if s := check(statx(unix.AT_FDCWD, filepath.Join(d.root, Leases), 0)); s.user != otherNode {
		t.Errorf("the leases belong to the user %d, expected %d", s.user, otherNode)
	}
}

func TestProtectFollowsNoLink(t *testing.T) {
	d, outside := directoryWithRecords(t), t.TempDir()
	if os.Chmod(outside, 0o755) != nil || os.Symlink(outside, filepath.Join(d.root, Folder, "trash")) != nil {
		t.Fatal("no link was made")
	}
	if err := Protect(d.root, true); err != nil || modeOf(t, outside) != 0o755 {
		t.Errorf("the target of a link has the mode %v: %v", modeOf(t, outside), err)
	}
}
