package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/zones"
)

// signZone makes the configuration sign the zone with a new key.
func (r *rig) signZone() *zones.Key {
	r.t.Helper()
	key, err := zones.GenerateKey("shop.example.", r.dir, dns.ECDSAP256SHA256)
	if err != nil {
		r.t.Fatal(err)
	}
	r.writeConfig()
	text, _ := os.ReadFile(r.configPath())
	r.write("pharos.yaml", strings.Replace(string(text), "shop.zone", "shop.zone, dnssec: {keys: ["+key.File+"]}", 1))
	return key
}

// wantSigned expects an address whose signature by the key is valid at a time.
func (r *rig) wantSigned(name string, key *zones.Key, at time.Time) {
	r.t.Helper()
	reply, err := dns.Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA).SetEdns0(1232, true), r.node.Addrs()[0].String())
	if err != nil || len(reply.Answer) != 2 {
		r.t.Fatalf("%s: %v, %v, want an address and its signature", name, reply, err)
	}
	signature := reply.Answer[1].(*dns.RRSIG)
	if err := signature.Verify(key.DNSKEY, reply.Answer[:1]); err != nil || !signature.ValidityPeriod(at) {
		r.t.Errorf("%v is not valid at %v: %v", signature, at, err)
	}
}

func TestSignedThroughReloadRollbackAndRestart(t *testing.T) {
	r := newRig(t)
	key := r.signZone()
	r.start()
	r.wantAnswer(addrA)
	r.wantSigned("www.shop.example.", key, clock())
	r.node.saveZones(t.Context())

	r.writeZone(2, "new IN A 192.0.2.7\n")
	if _, err := r.node.ZoneReload(t.Context(), "shop.example.", false, "ann"); err != nil {
		t.Fatal(err)
	}
	r.wantSigned("new.shop.example.", key, clock())
	if _, err := r.node.ZoneRollback(t.Context(), "shop.example.", "ann"); err != nil {
		t.Fatal(err)
	}
	r.wantSigned("mail.shop.example.", key, clock())

	r.write("shop.zone", "invalid\n")
	r.restart()
	r.wantSigned("mail.shop.example.", key, clock())
}

func TestSignaturesAreRenewed(t *testing.T) {
	r := newRig(t)
	key := r.signZone()
	r.start()
	r.wantAnswer(addrA)
	// The node returns from an outdated day to that of its clock by itself.
	if err := r.node.renewSignatures(t.Context(), signingTimes{present: clock().AddDate(0, -1, 0)}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, func() error {
		if alarms := r.node.state().running.zoneAlarms(); len(alarms) > 0 {
			return errors.New(alarms[0].Title)
		}
		return nil
	})
	r.wantSigned("mail.shop.example.", key, clock().AddDate(0, 0, 13))
	r.wantSigned("www.shop.example.", key, clock().AddDate(0, 0, 13))
}

func TestMissingKey(t *testing.T) {
	r := newRig(t)
	key := r.signZone()
	r.start()
	r.node.saveZones(t.Context())
	private := key.File + ".private"
	if err := os.Rename(private, private+".away"); err != nil {
		t.Fatal(err)
	}
	_, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "ann")
	if text := rejected(t, err); !strings.Contains(text, private) {
		t.Errorf("reload: %s, want the name of the missing file", text)
	}
	r.wantSigned("mail.shop.example.", key, clock())

	r.restart()
	if reply := r.ask("mail.shop.example.", dns.TypeA); reply.Rcode != dns.RcodeServerFailure {
		t.Errorf("without the key: %v, want SERVFAIL", reply)
	}
	r.node.saveZones(t.Context())
	if saved, _ := filepath.Glob(filepath.Join(r.node.state().running.settings.DataDir, "zones", "*.signatures")); len(saved) != 1 {
		t.Errorf("without the key: found the saved signatures %v, want one file", saved)
	}
	if err := os.Rename(private+".away", private); err != nil {
		t.Fatal(err)
	}

	// The end of a trial takes the key away again, also from a zone that was reloaded meanwhile.
	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{Confirm: api.Duration(time.Hour)}, "ann"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.node.ZoneReload(t.Context(), "shop.example.", false, "ann"); err != nil {
		t.Fatal(err)
	}
	r.node.updateState(func(s *nodeState) { s.confirmBy = clock() })
	if err := r.node.rollBack(t.Context()); err != nil {
		t.Fatal(err)
	}
	if reply := r.ask("mail.shop.example.", dns.TypeA); reply.Rcode != dns.RcodeServerFailure {
		t.Errorf("after the trial: %v, want SERVFAIL", reply)
	}

	if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "ann"); err != nil {
		t.Fatal(err)
	}
	r.wantSigned("mail.shop.example.", key, clock())
}

// An unconfirmed configuration is better than a confirmed one whose key is gone.
func TestStartAfterTheFormerKeyWasDeleted(t *testing.T) {
	r := newRig(t)
	former := r.signZone()
	r.start()
	r.wantAnswer(addrA)
	config, err := os.ReadFile(r.configPath())
	r.write("pharos.yaml", strings.Replace(string(config), former.File, former.File+"-moved", 1))
	for _, suffix := range []string{".key", ".private"} {
		err = errors.Join(err, os.Rename(former.File+suffix, former.File+"-moved"+suffix))
	}
	_, reloaded := r.node.Reload(t.Context(), api.ReloadRequest{Confirm: api.Duration(time.Hour)}, "ann")
	if err := errors.Join(err, reloaded); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.wantSigned("mail.shop.example.", former, clock())
}

func TestKeysDoNotChangeOnTrial(t *testing.T) {
	r := newRig(t)
	r.start()
	r.signZone()
	_, err := r.node.Reload(t.Context(), api.ReloadRequest{Accept: []string{"shop.example."}, Confirm: api.Duration(time.Hour)}, "ann")
	if err == nil || !strings.Contains(err.Error(), "without --confirm") || r.node.trial.previous != nil {
		t.Errorf("found %v, expected a rejection", err)
	}
}

// The node has last served at another time than its clock shows at the start.
func TestStartWithAWrongClock(t *testing.T) {
	for _, off := range []time.Duration{3 * 24 * time.Hour, 400 * 24 * time.Hour, -400 * 24 * time.Hour} {
		r := newRig(t)
		key, right := r.signZone(), clock().Add(-off)
		d, _, err := disk.Open(r.data, func() time.Time { return right }, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		d.Serving(true)
		stop()
		if err := d.Run(ctx); err != nil {
			t.Fatal(err)
		}
		r.start()
		r.node.followDay(t.Context())
		r.wantSigned("mail.shop.example.", key, right)
		r.wantSigned("www.shop.example.", key, right)
		if off > 0 { // the node may as well have been down for that time
			r.wantSigned("www.shop.example.", key, clock())
		}
	}
}

// failOverSigned moves many signed names, and returns the longest time that a call of the loop has waited.
func failOverSigned(t *testing.T, names int) (longest time.Duration) {
	r := newRig(t)
	for i := range names {
		r.extraNames += fmt.Sprintf(", s%d.shop.example.", i)
	}
	key := r.signZone()
	r.start()
	r.wantAnswer(addrA)
	r.cityA.down.Store(true)
	for end := time.Now().Add(testkit.Timeout); r.answer() != addrB; {
		asked := time.Now()
		if _, err := r.node.loop.query(t.Context(), func(*loop, time.Time) bool { return true }); err != nil || asked.After(end) {
			t.Fatalf("found no failover: %v", err)
		}
		longest = max(longest, time.Since(asked))
	}
	r.wantSigned("s1.shop.example.", key, clock())
	return longest
}

func TestFailoverOfManySignedNames(t *testing.T) { failOverSigned(t, 100) }

func TestBenchSignedFailover(t *testing.T) {
	tier.Bench(t)
	var times []time.Duration
	for range 5 {
		t.Run("", func(t *testing.T) { times = append(times, failOverSigned(t, 1000)) })
	}
	slices.Sort(times)
	if len(times) < 5 || times[2] > 20*time.Millisecond {
		t.Error("expected a median of at most 20 ms")
	}
	t.Logf("longest wait for the decision loop: %v", times)
}
