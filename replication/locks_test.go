//go:build !race

package replication

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestLocksAreExtended turns the lock on for existing recovery points, and pauses the dataset.
func TestLocksAreExtended(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartVersionedServer(t)
	rig, source := newPointRig(t)
	client := server.Client(t)
	settings, _ := server.WithPolicies(t, server.LockedSettings(t, "vault"))
	d := rig.dataset
	d.Incremental, d.Targets = Every(time.Hour), []Location{{Name: "vault", S3: settings, Prefix: "vms/"}}
	b := &bench{cluster: &fakeCluster{}, cfg: Config{Active: true, Signers: signers("a"), Folder: t.TempDir(), Datasets: []Dataset{d}}}
	r, stop := b.node(t, "a")
	await(t, r, func(s Status) bool { return s.Condition == InSync })
	if err := r.Order(t.Context(), "vms", "", func(o *Orders) { o.Paused = true }); err != nil {
		t.Fatal(err)
	}
	stop()
	at, err := d.Targets[0].Open()
	if err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, at.Store, "vms/notes.txt", "of another program")

	d.Targets[0].S3.Lock = store.Lock{Period: 16 * time.Second}
	r, stop = b.node(t, "a")
	defer stop()
	first := await(t, r, func(s Status) bool { return !s.LockedUntil().IsZero() }).LockedUntil()
	s := await(t, r, func(s Status) bool { return s.LockedUntil().After(first) })
	for o, err := range at.Store.List(t.Context(), "", "") {
		if err != nil {
			t.Fatal(err)
		}
		_, until := storetest.Retention(t, client, settings.Bucket, o.Key)
		if locked := !until.Before(s.LockedUntil()); locked == (o.Key == "vms/notes.txt") {
			t.Errorf("%s is locked until %s, and the status shows %s", o.Key, until, s.LockedUntil())
		}
	}
	if deleted, refused := storetest.DeleteVersions(t, client, settings.Bucket, ""); deleted == 0 || refused == 0 {
		t.Errorf("%d versions were deleted and %d not, expected both", deleted, refused)
	}
	to := t.TempDir()
	_, err = d.Restore(t.Context(), RestoreRequest{To: to}, &meter.Progress{})
	want, _ := os.ReadFile(filepath.Join(source, "image"))
	if got, _ := os.ReadFile(filepath.Join(to, "image")); err != nil || string(got) != string(want) {
		t.Errorf("restored %q, %v", got, err)
	}
}

// TestLockedUntilStaysTrue extends the locks by hand, after a restart, a shorter period and a loss.
func TestLockedUntilStaysTrue(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartVersionedServer(t)
	rig, _ := newPointRig(t)
	const day, key = 24 * time.Hour, "vms/kopia.blobcfg"
	settings := server.LockedSettings(t, "vault")
	extend := func(period time.Duration) Status {
		t.Helper()
		settings.Lock.Period = period
		rig.target = Location{Name: "vault", S3: settings, Prefix: "vms/"}
		rig.dataset.Targets = []Location{rig.target}
		home, err := rig.open(t.Context(), rig.target)
		if err != nil {
			t.Fatal(err)
		}
		pointMethod{Dataset: rig.dataset}.extendLocks(t.Context(), rig.job, home, time.Now())
		return rig.status()
	}
	bucket, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, bucket, key, "settings")
	rig.state.Stored = 1
	extend(30 * day)
	_, first := storetest.Retention(t, server.Client(t), settings.Bucket, key)
	s := extend(31 * day)
	if _, now := storetest.Retention(t, server.Client(t), settings.Bucket, key); !now.Equal(first) || !s.LockedUntil().Equal(first) {
		t.Errorf("found a lock until %s and %+v, expected %s: it is not due", now, s.Locks, first)
	}
	rig.state.Lost = true
	if s := extend(31 * day); !s.LockedUntil().Equal(first) || !strings.Contains(s.copyAlarm(Dataset{}, time.Now()).Explanation(), utcSecond(first)) {
		t.Errorf("found %+v after a loss, expected %s in the status and the alarm", s.Locks, first)
	}
	if s := extend(4 * day); s.LockedUntil().After(time.Now().Add(5 * day)) {
		t.Errorf("found %+v, but new objects are locked for 5 days", s.Locks)
	}
}

func TestBucketWithoutLockBlocks(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartVersionedServer(t)
	rig, _ := newPointRig(t)
	name := "plain"
	if err := server.Client(t).MakeBucket(t.Context(), name, minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
	settings := store.S3{Endpoint: server.URL, Bucket: name, CredentialsFile: server.CredentialsFile, Lock: store.Lock{Period: time.Hour}}
	_, err := rig.open(t.Context(), Location{Name: "vault", S3: settings})
	if !errors.As(err, new(*objects.BlockedError)) || !strings.Contains(err.Error(), "put-object-lock-configuration --bucket plain") {
		t.Errorf("found %v, expected a blocked dataset and the way to enable Object Lock", err)
	}
}

func TestNeededKeys(t *testing.T) {
	m := pointMethod{Dataset{Points: &Points{Database: &Database{}}}, baseFolder}
	const hash = "0123456789abcdef0123456789abcdef"
	for key, want := range map[string]bool{
		"base/kopia.repository": true, "base/kopia.repository.copy": true, "base/kopia.blobcfg": true,
		"base/p" + hash + "-s12ab": true, "base/q" + hash: true, "base/xn0_" + hash + "-s12ab-c1": true,
		"base/xr0_7_" + hash: true, "base/xe1": true, "base/xw1700000000": true,
		"log/00000001/0000000001000000-0000000001000100": true,

		"base/photo.jpg": false, "base/xmas": false, "log/readme": false, "kopia.repository": false, "other/base/xe1": false,
	} {
		if m.needs(key) != want {
			t.Errorf("%s: expected %t", key, want)
		}
	}
}

func TestLockAlarm(t *testing.T) {
	now := time.Date(2026, 12, 17, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		locks Locks
		want  string
	}{
		{Locks{Until: now.Add(25 * time.Hour)}, ""},
		{Locks{Until: now.Add(23 * time.Hour)}, "warning: recovery points of vms in vault are locked for less than 24h"},
		{Locks{Until: now.Add(-time.Second)}, "critical: recovery points of vms in vault are not locked"},
		{Locks{}, "warning: recovery points of vms in vault are not locked"},
		{Locks{Until: now.Add(25 * time.Hour), Governance: true}, "warning: recovery points of vms in vault are locked in governance mode"},
	} {
		s := Status{Dataset: "vms", Target: "vault", Lock: store.Lock{Period: 24 * time.Hour}}
		s.Stored, s.Locks = 1, c.locks
		got := ""
		for _, a := range Alarms(Config{}, []Status{s}, nil, now) {
			if a.Code == policy.AlarmLockBehind {
				got = fmt.Sprintf("%s: %s", a.Severity, a.Title)
			}
		}
		if got != c.want {
			t.Errorf("%+v: found %q, expected %q", c.locks, got, c.want)
		}
	}
}
