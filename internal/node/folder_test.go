package node

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
)

// A missing database raises an alarm if the folder was used before. A new or emptied folder, or
// one with only a key, raises none.
func TestDatabaseMissing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.override("city-b")
	r.wantAlarm("disk-damaged", false)
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(r.data, disk.DatabaseFile)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	r.start()
	if all := r.node.ownAlarms(); !slices.ContainsFunc(all, func(a policy.AlarmStatus) bool {
		return a.Cause == "disk-damaged" && strings.Contains(a.Headline(), file+" is missing") && strings.Contains(a.Headline(), "orders that no other node has stored are lost")
	}) {
		t.Errorf("alarms %+v", all)
	}
	r.override("city-b") // the node stores orders anyway
	r.restart()
	r.wantAlarm("disk-damaged", false)

	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	key, err := os.ReadFile(filepath.Join(r.data, "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(os.RemoveAll(r.data), os.Mkdir(r.data, 0o700), os.WriteFile(filepath.Join(r.data, "node.key"), key, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	r.start()
	r.wantAlarm("disk-damaged", false)
}

// FIFOs in place of the files of the data folder do not block a start.
func TestFIFOsInDataFolder(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	copies, err := filepath.Glob(filepath.Join(r.data, "zones", "*.zone"))
	if err != nil || len(copies) == 0 {
		t.Fatalf("copies of zones: %v, %v", copies, err)
	}
	for _, path := range append(copies, filepath.Join(r.data, disk.DatabaseFile), filepath.Join(r.data, disk.ConfigurationFile), filepath.Join(r.data, disk.ConfigurationFile+".new")) {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		if err := unix.Mkfifo(path, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r.start()
	r.wantAlarm("disk", true)
	if m := r.ask("shop.example.", dns.TypeSOA); m.Rcode != dns.RcodeSuccess || len(m.Answer) != 1 {
		t.Errorf("answer %v", m)
	}
	if _, err := r.order(policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Reason: "test", Author: "ann"}); err == nil || !strings.Contains(err.Error(), "was not readable at the start") {
		t.Errorf("the order got %v", err)
	}
}

// A copy of the configuration without end is not read.
func TestEndlessSavedConfiguration(t *testing.T) {
	path := filepath.Join(t.TempDir(), disk.ConfigurationFile)
	if err := os.Symlink("/dev/zero", path); err != nil {
		t.Fatal(err)
	}
	if _, err := readSavedConfig(path); err == nil || !strings.Contains(err.Error(), "found a device") {
		t.Errorf("error %v", err)
	}
}

// A damaged copy of the configuration is not used, although it may still be a valid configuration.
func TestDamagedSavedConfiguration(t *testing.T) {
	n := &Node{mainFile: "/pharos.yaml", copies: configCopies{confirmed: snapshot{"/pharos.yaml": []byte("ttl: 30")}}}
	dir := t.TempDir()
	path := filepath.Join(dir, disk.ConfigurationFile)
	err := n.writeSavedConfig(dir)
	text, readErr := os.ReadFile(path)
	damaged := strings.Replace(string(text), "dHRsOiAzMA", "dHRsOiA5MA", 1) // ttl: 90
	if err := errors.Join(err, readErr, os.WriteFile(path, []byte(damaged), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := readSavedConfig(path); err == nil || !strings.Contains(err.Error(), "is damaged") {
		t.Errorf("error %v", err)
	}
}
