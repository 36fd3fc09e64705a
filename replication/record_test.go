package replication

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
)

func keyOf(node string) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", node))
}

func signers(nodes ...string) map[string]Signer {
	all := map[string]Signer{}
	for _, n := range nodes {
		all[n] = Signer{keyOf(n).Public().(ed25519.PublicKey), true}
	}
	return all
}

// fakeCluster has the entries of all nodes, in the order in which they were stored.
type fakeCluster struct {
	mu      sync.Mutex
	entries []policy.Entry
}

func (c *fakeCluster) all(context.Context) ([]policy.Entry, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.entries), nil
}

func (c *fakeCluster) of(node string) Cluster {
	return Cluster{Key: keyOf(node), Entries: c.all, Store: func(_ context.Context, e policy.Entry) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.entries = append(c.entries, e)
		return nil
	}}
}

// siege has a dataset that was copied to its target, and an attacker with write access to that store.
type siege struct {
	*bench
	folders
	t    *testing.T
	r    *Replicator
	stop func()
}

func besiege(t *testing.T, attack func(*siege)) {
	b, real := newBench(t), time.Now()
	d := b.cfg.Datasets[0]
	s := &siege{bench: b, folders: folders{"here": d.Source.Dir, "there": d.Targets[0].Dir}}
	s.write(t, "here", "a", "1")
	synctest.Test(t, func(t *testing.T) {
		now(real)
		s.t = t
		s.r, s.stop = b.node(t, "a")
		defer func() { s.stop() }()
		time.Sleep(time.Second)
		attack(s)
	})
}

func (s *siege) record() []byte {
	text, err := os.ReadFile(filepath.Join(s.folders["there"], leaseKey("photos")))
	if err != nil {
		s.t.Fatal(err)
	}
	return text
}

// plant replaces the record, or deletes it if text is nil.
func (s *siege) plant(text []byte) {
	if text == nil {
		s.remove(s.t, "there", leaseKey("photos"))
	} else {
		s.write(s.t, "there", leaseKey("photos"), string(text))
	}
}

// restart starts a node after an attack. Without its folder, it has only the entries of the cluster.
func (s *siege) restart(node string, keepsFolder bool, attack func()) {
	s.stop()
	attack()
	if !keepsFolder {
		s.cfg.Folder = s.t.TempDir()
	}
	s.r, s.stop = s.node(s.t, node)
}

// sign returns the current record with other orders, as a node signs it for a dataset in a store.
func (s *siege) sign(node, dataset, storeName string, o Orders) []byte {
	var l store.LeaseRecord
	err := json.Unmarshal(s.record(), &l)
	l.Orders, _ = json.Marshal(o)
	l.Serial, l.Signer = l.Serial+1, node
	message, _ := record{dataset: Dataset{Name: dataset}, name: storeName}.message(l)
	l.Signature = ed25519.Sign(keyOf(node), message)
	text, _ := json.Marshal(l)
	if err != nil {
		s.t.Fatal(err)
	}
	return text
}

func (s *siege) expectBlocked(reason string) {
	s.t.Helper()
	time.Sleep(twoRuns)
	alarms := Alarms(Config{}, s.r.Status(), nil, time.Now())
	if len(alarms) != 1 || alarms[0].Code != policy.AlarmCopyUntrusted || alarms[0].Command != "pharos replication renew photos" || !strings.Contains(alarms[0].Reason, reason) {
		s.t.Errorf("found the alarms %+v, expected %q", alarms, reason)
	}
}

func (s *siege) expectStates(want string) {
	s.t.Helper()
	time.Sleep(10 * time.Second)
	if got := states(s.r); got != want {
		s.t.Errorf("found %s, expected %s: %s", got, want, only(s.t, s.r).Reason)
	}
}

func (s *siege) renew() {
	s.t.Helper()
	if err := s.r.Renew(s.t.Context(), "photos"); err != nil {
		s.t.Fatal(err)
	}
}

// TestHostileStoreCannotReverse plants orders that would overwrite production.
func TestHostileStoreCannotReverse(t *testing.T) {
	evil := func() Orders {
		return Orders{Run: 9, Accept: true, Discard: true, Direction: Direction{Source: "there", Since: time.Now().UTC()}}
	}
	for name, c := range map[string]struct {
		forge  func(*siege) []byte
		reason string
	}{
		"unsigned": {func(*siege) []byte {
			orders, _ := json.Marshal(evil())
			return fmt.Appendf(nil, `{"orders":%s}`, orders)
		}, "not signed"},
		"changed": {func(s *siege) []byte {
			return bytes.ReplaceAll(s.sign("a", "photos", "there", Orders{Direction: Direction{Source: "here", Since: time.Now()}}), []byte(`"here"`), []byte(`"there"`))
		}, "was changed"},
		"of another dataset": {func(s *siege) []byte { return s.sign("a", "videos", "there", evil()) }, "another dataset"},
		"of another store":   {func(s *siege) []byte { return s.sign("a", "photos", "cloud", evil()) }, "another dataset or store"},
		"of a removed node":  {func(s *siege) []byte { return s.sign("old", "photos", "there", evil()) }, `no key with which "old"`},
		"of a name server": {func(s *siege) []byte {
			s.restart("a", true, func() { s.cfg.Signers["dns"] = Signer{Key: signers("dns")["dns"].Key} })
			time.Sleep(time.Second)
			return s.sign("dns", "photos", "there", evil())
		}, "dns does not have the role replicate"},
	} {
		t.Run(name, func(t *testing.T) {
			besiege(t, func(s *siege) {
				s.write(s.t, "there", "a", "evil")
				s.plant(c.forge(s))
				s.expectBlocked(c.reason)
				if err := s.r.Renew(s.t.Context(), "photos"); !errors.Is(err, ErrNotRenewed) || !strings.Contains(err.Error(), "reverse photos --from") {
					s.t.Errorf("the record may be the only trace of a failover: found %v", err)
				}
				setSource(s.t, s.r, "here")
				s.folders.expect(s.t, "here", "a=1")
				if got := only(s.t, s.r); got.Source != "here" || got.Untrusted || got.Owner != "a" || len(s.cluster.entries) > 0 {
					s.t.Errorf("found %+v, %v", got, s.cluster.entries)
				}
			})
		})
	}
}

// TestHostileStoreCannotUndoReversal attacks the record of a dataset whose former source was down during the change.
func TestHostileStoreCannotUndoReversal(t *testing.T) {
	for _, c := range []struct {
		attack       string
		keepsFolder  bool
		keepsEntries bool
		reason       string // empty: the node repairs the record
	}{
		{"delete", true, false, "missing"},
		{"delete", false, true, "missing"},
		{"damage", false, true, "damaged"},
		{"replay", true, false, "older version"},
		{"replay", false, true, ""},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			besiege(t, func(s *siege) {
				planted := map[string][]byte{"replay": s.record(), "damage": []byte("{")}[c.attack]
				restore := s.lose(s.t, "here")
				setSource(s.t, s.r, "there")
				s.restart("a", c.keepsFolder, func() {
					if len(s.cluster.entries) != 1 || s.cluster.entries[0].Reason != "the source of dataset photos is now the store there" {
						s.t.Errorf("found the entries %+v", s.cluster.entries)
					}
					if !c.keepsEntries {
						s.cluster = &fakeCluster{}
					}
					restore()
					s.write(s.t, "here", "stale", "1")
					s.write(s.t, "there", "new", "2")
					s.plant(planted)
				})
				if c.reason != "" {
					s.expectBlocked(c.reason)
					s.folders.expect(s.t, "here", "a=1 stale=1")
					s.renew()
				}
				s.expectStates("there to here in sync")
				s.folders.expect(s.t, "there", "a=1 new=2")
				s.folders.expect(s.t, "here", "a=1 new=2 stale=1")
			})
		})
	}
}

func TestHostileStoreCannotReplayOrders(t *testing.T) {
	besiege(t, func(s *siege) {
		discard := s.sign("a", "photos", "there", Orders{Run: 1, Accept: true, Discard: true})
		order(s.t, s.r, func(o *Orders) { o.Paused = true })
		s.plant(discard)
		s.expectBlocked("older version")
		s.renew()
		s.expectStates("here to there paused")
		s.plant(nil)
		s.expectStates("here to there paused")
		if err := s.r.Renew(s.t.Context(), "photos"); !errors.Is(err, ErrNotRenewed) {
			s.t.Errorf("with a valid record: found %v", err)
		}

		s.remove(s.t, "here", "a")
		s.restart("b", false, func() { s.plant(discard) })
		time.Sleep(time.Minute)
		s.expectStates("here to there blocked") // by the empty source
		s.folders.expect(s.t, "there", "a=1")
	})
}

// TestFailoverAfterLossOfSigner loses the source and the node that wrote the record, which is removed from the
// configuration.
func TestFailoverAfterLossOfSigner(t *testing.T) {
	besiege(t, func(s *siege) {
		s.lose(s.t, "here")
		s.restart("b", false, func() { s.cfg.Signers = signers("b") })
		s.expectBlocked(`no key with which "a"`)
		d, _ := s.cfg.Find("photos")
		if done, err := d.Restore(s.t.Context(), RestoreRequest{To: s.t.TempDir()}, &meter.Progress{}); err != nil || done.Objects.Copied != 1 {
			s.t.Errorf("restore: %+v, %v", done, err)
		}
		if now, err := s.r.Direction(s.t.Context(), "photos"); err != nil || now.Source != "here" {
			s.t.Errorf("before: %+v, %v", now, err)
		}
		setSource(s.t, s.r, "there")
		s.expectStates("there to here failed")
	})
}

// TestNodeWithWrongKeyTakesNoLease keeps a node that has lost its key from blocking the other nodes.
func TestNodeWithWrongKeyTakesNoLease(t *testing.T) {
	besiege(t, func(s *siege) {
		s.restart("b", false, func() { s.cfg.Signers["b"] = s.cfg.Signers["c"] })
		s.expectStates("here to there failed")
		_, reversed := s.r.SetSource(s.t.Context(), "photos", "there")
		for _, err := range []error{reversed, s.r.Order(s.t.Context(), "photos", "", func(o *Orders) { o.Paused = true })} {
			if err == nil || !strings.Contains(err.Error(), "nodes.b.public_key") {
				s.t.Errorf("found %v, expected that the order is refused", err)
			}
		}
		if bytes.Contains(s.record(), []byte(`"signer":"b"`)) {
			s.t.Errorf("found %s", s.record())
		}
	})
}

// TestRenewKeepsLaterReversal has a dataset that was reversed before, and a later failover by a node whose key is gone.
func TestRenewKeepsLaterReversal(t *testing.T) {
	besiege(t, func(s *siege) {
		setSource(s.t, s.r, "there")
		setSource(s.t, s.r, "here")
		time.Sleep(time.Second)
		evidence := s.sign("old", "photos", "there", Orders{Direction: Direction{Source: "there", Since: time.Now().UTC()}})
		s.plant(evidence)
		if err := s.r.Renew(s.t.Context(), "photos"); !errors.Is(err, ErrNotRenewed) || !bytes.Equal(s.record(), evidence) {
			s.t.Errorf("found %v and the record %s", err, s.record())
		}
		setSource(s.t, s.r, "there")
		s.expectStates("there to here in sync")
	})
}

func TestLearnedIsTheStampOfTheEntry(t *testing.T) {
	entries := []policy.Entry{{Key: "a/photos", Stamp: policy.Stamp{Wall: 2}}, {Key: "b/photos", Stamp: policy.Stamp{Wall: 1}}, {Key: "a/videos", Stamp: policy.Stamp{Wall: 3}}}
	if got := Learned(entries, "photos"); got.UnixMilli() != 2 {
		t.Errorf("found %v", got)
	}
}

func TestInvalidDirectionsAreSkipped(t *testing.T) {
	var entries []policy.Entry
	for _, value := range []string{
		`{"source":"there","since":"2001-01-01T00:00:00Z"}`, `{"source":"here","since":"2000-01-01T00:00:00Z"}`, `[`, `{"since":"2002-01-01T00:00:00Z"}`,
		`{"source":"here","since":"9999-01-01T00:00:00Z"}`, `{"source":"a\nb","since":"2002-01-01T00:00:00Z"}`,
	} {
		entries = append(entries, policy.Entry{Key: "a/photos", Value: policy.Value(value)})
	}
	if got := Directions(entries); len(got) != 1 || got["photos"].Source != "there" {
		t.Errorf("found %+v", got)
	}
}
