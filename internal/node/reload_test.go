package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
)

func (r *rig) reload(confirm time.Duration) error {
	_, err := r.node.Reload(r.t.Context(), api.ReloadRequest{Confirm: api.Duration(confirm)}, "root")
	return err
}

// An order does not wait for a large zone, or for a file on a disk that hangs.
func TestOrderDuringLoad(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	if err := r.node.loading.lock(t.Context()); err != nil { // as a load that takes its time
		t.Fatal(err)
	}
	defer r.node.loading.unlock()
	r.override("city-b")
	r.wantAnswer(addrB)
	if _, err := r.order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Clear: true}); err != nil {
		t.Fatal(err)
	}
	r.wantAnswer(addrA)
}

// A FIFO as a configuration or zone file is rejected without blocking the node.
func TestReloadOfFIFO(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"pharos.yaml", "shop.zone"} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.start()
			if err := unix.Rename(r.dir+"/"+name, r.dir+"/aside"); err != nil {
				t.Fatal(err)
			}
			if err := unix.Mkfifo(r.dir+"/"+name, 0o600); err != nil {
				t.Fatal(err)
			}
			done := make(chan error, 1)
			go func() { done <- r.reload(0) }()
			select {
			case err := <-done:
				if text := rejected(t, err); !strings.Contains(text, "expected a regular file") {
					t.Errorf("refused with %s", text)
				}
			case <-time.After(testTimeout):
				t.Fatal("the reload hangs")
			}
			r.wantAnswer(addrA)
		})
	}
}

// Zones of a rejected reload are neither served nor compared with the next ones.
func TestRejectedReloadIsForgotten(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	r := newRig(t)
	r.writeZone(1, hostsOf(100))
	r.start()
	r.wantKept(1)

	r.listen = taken.Addr().String()
	r.writeConfig()
	r.writeZone(2, hostsOf(85))
	if err := r.reload(0); err == nil {
		t.Fatal("a reload onto an address that is taken succeeds")
	}
	r.listen = "127.0.0.1:0"
	r.writeConfig()
	r.writeZone(3, hostsOf(72)) // 15 % less than the rejected zone, 28 % less than the served one
	if text := rejected(t, r.reload(0)); !strings.Contains(text, "20 %") {
		t.Errorf("refused with %s", text)
	}
	if z := r.zone("shop.example."); z.Serial != 1 || len(z.Versions) != 1 {
		t.Errorf("serial %d is served, versions %+v", z.Serial, z.Versions)
	}
	r.write("shop.zone", "broken\n")
	if _, err := r.node.ZoneReload(t.Context(), "shop.example.", false, "root"); err != nil {
		t.Fatal(err)
	}
	if z := r.zone("shop.example."); z.Serial != 1 || z.Source != "running" {
		t.Errorf("serial %d runs on, from %s", z.Serial, z.Source)
	}
}

func hostsOf(n int) string {
	var b strings.Builder
	for i := range n {
		b.WriteString("host" + string(rune('a'+i/26)) + string(rune('a'+i%26)) + " A 192.0.2.9\n")
	}
	return b.String()
}

// A confirmation does not cover changes of the file during the trial.
func TestConfirmationIgnoresLaterChanges(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	answers := func(name string) string { return liveText(r.ask(name, dns.TypeA), dns.TypeA) }
	r.extraNames = ", first.shop.example."
	r.writeConfig()
	if err := r.reload(time.Hour); err != nil {
		t.Fatal(err)
	}
	r.write("pharos.yaml", "an editor is at work")
	if _, err := r.node.Confirm(t.Context(), "root"); err != nil {
		t.Fatal(err)
	}
	r.extraNames = ", second.shop.example."
	r.writeConfig()
	if err := r.reload(time.Hour); err != nil {
		t.Fatal(err)
	}
	r.restart()
	if first, second := answers("first.shop.example."), answers("second.shop.example."); first != addrA || second != "NXDOMAIN" {
		t.Errorf("after a restart in the trial the confirmed name answers %s, that on trial %s", first, second)
	}
}

// The rollback of a configuration does not affect zones that were loaded separately.
func TestZoneLoadedDuringATrialStays(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	if err := r.reload(time.Hour); err != nil {
		t.Fatal(err)
	}
	r.writeZone(2, "urgent A 192.0.2.99\n")
	if _, err := r.node.ZoneReload(t.Context(), "shop.example.", false, "root"); err != nil {
		t.Fatal(err)
	}
	r.endTrial()
	testkit.Until(t, "the configuration goes back", func() bool {
		return liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA) == "NXDOMAIN"
	})
	if got := liveText(r.ask("urgent.shop.example.", dns.TypeA), dns.TypeA); got != "192.0.2.99" {
		t.Errorf("the zone went back too: %s", got)
	}
	r.wantAnswer(addrA)
}

// A configuration that crashes the process is not used after the restart.
func TestTrialIsMarkedBeforeItRuns(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	marked := func() bool {
		k, err := readSavedConfig(filepath.Join(r.data, disk.ConfigurationFile))
		return err == nil && k.Rejected != ""
	}
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	if err := r.node.deploying.lock(t.Context()); err != nil { // so that it can't run yet
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- r.reload(time.Hour) }()
	testkit.Until(t, "the trial is marked", marked)
	r.node.deploying.unlock()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if _, err := r.node.Confirm(t.Context(), "root"); err != nil {
		t.Fatal(err)
	}

	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	r.listen = taken.Addr().String()
	r.writeConfig()
	for _, confirm := range []time.Duration{time.Hour, 0} {
		if err := r.reload(confirm); err == nil {
			t.Fatal("a reload onto an address that is taken succeeds")
		}
		// Nor is one that the parts of the node reject: it could not start with it.
		r.restart()
		r.wantAnswer(addrA)
		r.wantAlarm("went-back", true)
	}
	if err := taken.Close(); err != nil {
		t.Fatal(err)
	}
	if err := r.reload(0); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.wantAlarm("went-back", false)
	if got := r.node.Addrs()[0].String(); got != r.listen {
		t.Errorf("the node listens on %s, expected %s", got, r.listen)
	}
}

// A trial is rejected if a restart would keep its configuration, unless the node runs with
// --volatile.
func TestTrialNeedsWritableDisk(t *testing.T) {
	t.Parallel()
	for _, volatile := range []bool{false, true} {
		r := newRig(t)
		r.opt.Volatile = volatile
		r.start()
		if err := os.Rename(r.data, r.data+".gone"); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(r.data, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		r.extraNames = ", new.shop.example."
		r.writeConfig()
		err := r.reload(time.Hour)
		got := liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA)
		switch {
		case volatile && (err != nil || got != addrA):
			t.Errorf("with --volatile: %v, the new name answers %s", err, got)
		case !volatile && (!errors.Is(err, api.ErrUnavailable) || !strings.Contains(err.Error(), "--volatile") || got != "NXDOMAIN"):
			t.Errorf("without --volatile: %v, the new name answers %s", err, got)
		}
		if err := r.reload(0); err != nil { // which promises no way back
			t.Errorf("without --confirm, volatile %v: %v", volatile, err)
		}
		if got := liveText(r.ask("new.shop.example.", dns.TypeA), dns.TypeA); got != addrA {
			t.Errorf("without --confirm, volatile %v: the new name answers %s", volatile, got)
		}
	}
}

// If the saved configuration names another data folder, the node starts with the one on disk and
// logs the reason.
func TestSavedConfigurationOfAnotherFolder(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.extraNames = ", new.shop.example."
	r.writeConfig()
	if err := r.reload(time.Hour); err != nil {
		t.Fatal(err)
	}
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(r.data, disk.ConfigurationFile)
	k, err := readSavedConfig(path)
	if err != nil {
		t.Fatal(err)
	}
	main := k.Files[r.configPath()]
	k.Files[r.configPath()] = bytes.Replace(main, []byte(r.data), []byte(r.data+"-before"), 1)
	k.Digest = k.Files.digest()
	text, err := json.Marshal(k)
	if err != nil {
		t.Fatal(err)
	}
	if err := atomicfile.Write(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	r.opt.Log = slog.New(slog.NewTextHandler(&log, nil))
	n, err := r.make()
	if err != nil {
		t.Fatal(err)
	}
	n.Close()
	want := fmt.Sprintf(`error="its data_dir is %s-before, expected %s, where it is stored"`, r.data, r.data)
	if !strings.Contains(log.String(), want) {
		t.Errorf("want %s in\n%s", want, log.String())
	}
}
