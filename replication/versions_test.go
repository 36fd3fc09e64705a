//go:build !race

package replication

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// attackRig makes recovery points of one file in a locked bucket.
type attackRig struct {
	*pointRig
	storetest.Attacker
	source string
}

func newAttackRig(t *testing.T, server *storetest.Server, lock time.Duration) *attackRig {
	t.Helper()
	rig, source := newPointRig(t)
	settings := server.LockedSettings(t, "vault")
	settings.Lock.Period = lock
	rig.target = Location{Name: "vault", S3: settings, Prefix: "vms/"}
	rig.dataset.Targets, rig.dataset.MaxChange = []Location{rig.target}, 1
	rig.dataset.Points.Retention = backup.Retention{Daily: 1}
	var err error
	rig.home, err = rig.open(t.Context(), rig.target)
	if err != nil {
		t.Fatal(err)
	}
	return &attackRig{rig, storetest.Attacker{T: t, Client: server.Client(t), Bucket: settings.Bucket}, source}
}

// store makes a recovery point, and returns the keys that it has added.
func (r *attackRig) store(content string) []string {
	r.T.Helper()
	before := r.Keys("vms/")
	if err := errors.Join(os.WriteFile(filepath.Join(r.source, "image"), []byte(content), 0o600), r.do(r.T.Context())); err != nil {
		r.T.Fatal(err)
	}
	return slices.DeleteFunc(r.Keys("vms/"), func(key string) bool { return slices.Contains(before, key) })
}

func (r *attackRig) expect(asOf time.Time, want string) {
	r.T.Helper()
	to := r.T.TempDir()
	result, err := r.dataset.AsOf(asOf).Restore(r.T.Context(), RestoreRequest{To: to}, &meter.Progress{})
	if got, _ := os.ReadFile(filepath.Join(to, "image")); err != nil || string(got) != want || result.Hidden != nil {
		r.T.Fatalf("restored %q as of %s, expected %q: %v, %v", got, asOf, want, err, result.Hidden)
	}
}

// attack expects that a change is found with its time, and blocks the dataset. It returns the time for --as-of.
func (r *attackRig) attack(change func()) time.Time {
	r.T.Helper()
	ctx := r.T.Context()
	storetest.EndSecond()
	began := time.Now().Truncate(time.Millisecond)
	change()
	ended := time.Now()
	_ = r.checkVersions(ctx, everything) // the status has the result
	s := r.status()
	if h := s.Versions.Hidden; h == nil || h.Since.Before(began) || h.Since.After(ended) || s.Condition != Blocked {
		r.T.Fatalf("found %+v and %s, expected an attack between %s and %s", h, s.Condition, began, ended)
	}
	if a := s.copyAlarm(Dataset{}, time.Now()); a.Code != policy.AlarmPointsHidden || a.Severity != policy.Critical || !strings.Contains(a.Command, "--as-of") {
		r.T.Errorf("found the alarm %+v", a)
	}
	if _, err := r.dataset.Restorable(ctx, "", nil); !errors.As(err, new(*Hidden)) {
		r.T.Errorf("the list of recovery points has the error %v", err)
	}
	r.expectBlocked()
	return s.Versions.Hidden.AsOf()
}

// expectBlocked expects that a run writes nothing, even if it accepts a loss.
func (r *attackRig) expectBlocked() {
	r.T.Helper()
	before := r.Keys("vms/")
	r.accept = true
	if err := r.do(r.T.Context()); !errors.As(err, new(*objects.BlockedError)) || !slices.Equal(before, r.Keys("vms/")) {
		r.T.Fatalf("a run has ended with %v, expected that it is blocked", err)
	}
	r.accept = false
}

func (r *attackRig) repair(asOf time.Time) Repaired {
	r.T.Helper()
	result, err := r.dataset.Repair(r.T.Context(), "", asOf, &meter.Progress{})
	if err != nil {
		r.T.Fatal(err)
	}
	return result
}

func withPrefix(keys []string, prefix string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !strings.HasPrefix(key, prefix) })
}

// TestAttacks attacks the same repository again after each repair.
func TestAttacks(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	t.Parallel()
	r := newAttackRig(t, storetest.StartVersionedServer(t), time.Hour)
	r.store("first")
	for _, attack := range []struct {
		name   string
		long   bool // only in soak
		change func(newest []string)
	}{
		{"the newest recovery point", true, func(newest []string) { r.Delete(newest...) }},
		{"replaced data", true, func(newest []string) { r.Write(withPrefix(newest, "vms/p")...) }},
		{"a forged compaction", false, func(newest []string) {
			r.Write("vms/xs0_0123456789abcdef0123456789abcdef-s1-c1", "vms/xs0junk")
			r.Delete(withPrefix(newest, "vms/x")...)
		}},
		{"everything", true, func([]string) {
			all := r.Keys("")
			r.Delete(all...)
			r.Write(all...)
			r.Delete(all[len(all)/2:]...)
			storetest.DeleteVersions(t, r.Client, r.Bucket, "")
		}},
	} {
		if attack.long && !tier.Long() {
			continue
		}
		t.Log(attack.name)
		newest := r.store(attack.name)
		asOf := r.attack(func() { attack.change(newest) })
		r.expect(asOf, attack.name)
		r.repair(asOf)
		r.expect(time.Time{}, attack.name)
		if again := r.repair(asOf); again.Revived+again.Removed > 0 {
			t.Errorf("a second repair has changed %+v", again)
		}
	}
	r.store("last")
	if s := r.status(); s.Versions.Hidden != nil {
		t.Errorf("found %v after the repair", s.Versions.Hidden)
	}
}

// A slow attack also hides objects that were written after its start. The first repair is interrupted.
func TestSlowAttack(t *testing.T) {
	tier.System(t)
	t.Parallel()
	r := newAttackRig(t, storetest.StartVersionedServer(t), time.Hour)
	packs := withPrefix(r.store("first"), "vms/p")
	storetest.EndSecond()
	r.Delete(packs...)
	newest := r.store("second")
	later := storetest.EndSecond()
	r.Delete(newest...)
	r.expectBlocked()
	hidden := r.status().Versions.Hidden
	r.expect(hidden.AsOf(), "first")

	before := r.Keys("")
	if _, err := r.dataset.Repair(t.Context(), "", later, &meter.Progress{}); !errors.As(err, new(*Hidden)) || !slices.Equal(before, r.Keys("")) {
		t.Fatalf("found %v, expected that the time is refused", err)
	}
	i, err := r.dataset.inspection(r.target)
	if err != nil {
		t.Fatal(err)
	}
	_, data, err := i.find(t.Context())
	if err := errors.Join(err, i.undo(t.Context(), data[:1], &Repaired{}, &meter.Progress{})); err != nil {
		t.Fatal(err)
	}
	r.expectBlocked()
	r.repair(hidden.AsOf())
	r.expect(time.Time{}, "second")
}

func TestNoRepositoryOverHiddenVersions(t *testing.T) {
	tier.System(t)
	t.Parallel()
	r := newAttackRig(t, storetest.StartVersionedServer(t), 0)
	r.store("first")
	r.Delete(r.Keys("")...)
	r.state = State{} // as on a new node
	r.expectBlocked()
	if _, err := Choose(t.Context(), []Dataset{r.dataset}, time.Time{}); err == nil || !strings.Contains(err.Error(), "add --as-of") {
		t.Errorf("found %v, expected the time for --as-of", err)
	}
}

func TestObjectsAsOf(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartVersionedServer(t)
	settings := server.LockedSettings(t, "copy")
	d := Dataset{
		Name: "photos", Source: Location{Name: "here", Settings: Settings{Dir: t.TempDir()}}, trust: Config{}.readOnly(),
		Targets: []Location{{Name: "there", S3: settings, Prefix: "photos/"}},
	}
	bucket, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, bucket, "photos/a", "photo")
	asOf := storetest.EndSecond()
	storetest.Attacker{T: t, Client: server.Client(t), Bucket: settings.Bucket}.Write("photos/a", "photos/b")
	to := t.TempDir()
	result, err := d.AsOf(asOf).Restore(t.Context(), RestoreRequest{To: to}, &meter.Progress{})
	if got, _ := os.ReadFile(filepath.Join(to, "a")); err != nil || string(got) != "photo" || result.Objects.Objects != 1 {
		t.Errorf("restored %q, %+v: %v", got, result.Objects, err)
	}
}

func TestFailingListingRaisesAlarm(t *testing.T) {
	now := time.Now()
	s := Status{Lock: store.Lock{Period: time.Hour}, Condition: InSync}
	for age, want := range map[time.Duration]policy.AlarmCode{2 * time.Hour: "", 4 * time.Hour: policy.AlarmCopyUnverified} {
		s.Versions.Listed = now.Add(-age)
		if s.copyAlarm(Dataset{}, now).Code != want {
			t.Errorf("after %s, found %+v, expected %q", age, s.copyAlarm(Dataset{}, now), want)
		}
	}
}

// TestFailedSearchInAPartlyVersionedBucket has the answers of a MinIO whose listing of versions fails.
func TestFailedSearchInAPartlyVersionedBucket(t *testing.T) {
	const enabled = "<Status>Enabled</Status>"
	for versioning, reported := range map[string]bool{"": false, enabled: true, enabled + "<ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes>": true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !r.URL.Query().Has("versioning") {
				w.WriteHeader(http.StatusBadRequest)
				return
			}
			_, _ = io.WriteString(w, "<VersioningConfiguration>"+versioning+"</VersioningConfiguration>")
		}))
		t.Cleanup(server.Close)
		credentials := filepath.Join(t.TempDir(), "credentials")
		if err := os.WriteFile(credentials, []byte("[default]\naws_access_key_id = key\naws_secret_access_key = secret\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		r, _ := newPointRig(t)
		bucket := store.S3{Endpoint: server.URL, Bucket: "vault", Region: "us-east-1", CredentialsFile: credentials}
		r.target = Location{Name: "vault", S3: bucket, Prefix: "vms/"}
		r.dataset.Targets = []Location{r.target}
		if err := r.checkVersions(t.Context(), everything); (err != nil) != reported {
			t.Errorf("with %q, found %v, expected an error: %t", versioning, err, reported)
		}
	}
}

func TestNewestListingWins(t *testing.T) {
	now := time.Now()
	status := func(read, listed time.Duration, h *Hidden) []Status {
		return []Status{{Read: now.Add(-read), Condition: InSync, Versions: VersionState{now.Add(-listed), h}}}
	}
	if s := Newest(status(0, time.Hour, nil), status(time.Minute, time.Minute, &Hidden{}))[0]; s.Condition != Blocked {
		t.Errorf("found %s, expected the finding of another node", s.Condition)
	}
	if s := Newest(status(0, 0, nil), status(time.Minute, time.Minute, &Hidden{}))[0]; s.Versions.Hidden != nil {
		t.Error("an older finding has replaced a later listing")
	}
}
