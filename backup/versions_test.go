package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/maintenance"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestSupersededIndex(t *testing.T) {
	now := time.Now()
	earlier, later := now.Add(-5*time.Hour), now.Add(time.Hour)
	for _, c := range []struct {
		name    string
		written time.Time
		deleted string
		want    bool
	}{
		{"xs1_ab-s1-c1", earlier, "xn1_cd-s2-c1", true},
		{"xs1_ab-s1-c1", later, "xn1_cd-s2-c1", false},
		{"xs1_ab-s1-c1", earlier, "xn10_cd-s2-c1", false},
		{"xs1junk", earlier, "xn1_cd-s2-c1", false},
		{"xr0_7_ab-s1-c1", earlier, "xs1_ab-s1-c1", false},
		{"xe10", earlier, "xe3", true},
		{"xe3", earlier, "xe10", false},
		{"xw1800", later, "xw1700", true}, // the lifecycle rule has freed the marks between them
	} {
		if got := supersedes(c.name, c.written, c.deleted, now); got != c.want {
			t.Errorf("%+v: found %v", c, got)
		}
	}
}

func TestFreedSpaceIsNoTampering(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server, b := storetest.StartVersionedServer(t), newBench(t)
	bucket, err := store.OpenS3(server.LockedSettings(t, "vault"))
	if err != nil {
		t.Fatal(err)
	}
	b.options.Store = b.options.Key.Signing(bucket, nil)
	r := b.open()
	for _, content := range []string{"first", "second", "third"} {
		if err := os.WriteFile(filepath.Join(b.source, "file"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		from, err := OpenSource(b.source)
		if err == nil {
			_, err = r.Backup(t.Context(), from, true, &counts{})
		}
		if err == nil {
			err = r.Expire(t.Context(), Retention{Daily: 1})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	i, freed := Inspector{bucket.(store.Versioner), "vms/", b.options.Key, true}, 0
	for range 2 { // the first marks the blocks, and the second deletes them
		storetest.EndSecond()
		if err := maintain(b.open(), maintenance.SafetyNone); err != nil {
			t.Fatal(err)
		}
	}
	for h, err := range i.Bucket.Histories(t.Context(), "vms/", "") {
		if err != nil {
			t.Fatal(err)
		}
		if h[0].Marker && strings.HasPrefix(h.Key(), "vms/p") {
			freed++
		}
	}
	found, err := i.Repository(t.Context(), b.options)
	if err != nil || freed == 0 || len(found.Points) == 0 || len(found.Index)+len(found.Packs) > 0 {
		t.Errorf("after %d packs were freed, found %+v: %v", freed, found, err)
	}
}

func TestSignatureIsBoundToItsKey(t *testing.T) {
	k := newKey(t)
	header := map[string]string{signatureHeader: k.signature("vms/a", []byte("sum"), []byte("note"))}
	if _, note, valid := k.Signed(store.Object{Key: "vms/a", Header: header}); !valid || string(note) != "note" {
		t.Errorf("found the note %q, valid: %v", note, valid)
	}
	_, _, moved := k.Signed(store.Object{Key: "vms/b", Header: header})
	if _, _, foreign := newKey(t).Signed(store.Object{Key: "vms/a", Header: header}); moved || foreign {
		t.Errorf("valid for another object: %v, with another key: %v", moved, foreign)
	}
}
