package store_test

import (
	"crypto/md5"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func openLocked(t *testing.T, settings store.S3, lock store.Lock) store.Store {
	t.Helper()
	settings.Lock = lock
	b, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func putWithSum(t *testing.T, s store.Store, key string) (store.Object, error) {
	sum := md5.Sum([]byte(key))
	return s.Put(t.Context(), store.Write{Key: key, Body: strings.NewReader(key), Size: int64(len(key)), MD5: sum[:]})
}

// through returns the settings of a bucket behind a proxy, which passes each response to change.
func through(t *testing.T, settings store.S3, change func(*http.Response)) store.S3 {
	server, _ := url.Parse(settings.Endpoint)
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:        func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", server.Host },
		ModifyResponse: func(r *http.Response) error { change(r); return nil },
	})
	t.Cleanup(proxy.Close)
	settings.Endpoint = proxy.URL
	return settings
}

func TestObjectLock(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartVersionedServer(t)
	client, hours := server.Client(t), store.Lock{Period: 4 * time.Hour}
	check := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expectLock := func(t *testing.T, bucket, key string, mode minio.RetentionMode, left time.Duration) {
		t.Helper()
		has, until := storetest.Retention(t, client, bucket, key)
		if has != mode || (time.Until(until)-left).Abs() > 2*time.Minute {
			t.Errorf("%s: found %q until %s, expected %s for %s", key, has, until, mode, left)
		}
	}

	t.Run("all writes have the lock and an MD5", func(t *testing.T) {
		settings := through(t, server.LockedSettings(t, "writes"), func(r *http.Response) {
			if q := r.Request; q.Method == http.MethodPut && q.ContentLength > 0 && q.Header.Get("Content-Md5") == "" {
				t.Errorf("%s has no Content-MD5", q.URL)
			}
		})
		b := openLocked(t, settings, hours)
		o, err := putWithSum(t, b, "put")
		check(t, err)
		check(t, b.Copy(t.Context(), o, "copy"))
		u, err := b.StartUpload(t.Context(), "parts", nil)
		check(t, err)
		if _, err := b.PutPart(t.Context(), u, store.Part{Number: 1, Size: 1}, strings.NewReader("x")); err == nil {
			t.Error("a part without an MD5 was sent")
		}
		p, err := b.PutPart(t.Context(), u, store.Part{Number: 1, Size: 1, ETag: fmt.Sprintf("%x", md5.Sum([]byte("x")))}, strings.NewReader("x"))
		check(t, err)
		_, err = b.FinishUpload(t.Context(), u, []store.Part{p}, "")
		check(t, err)
		for _, key := range []string{"put", "copy", "parts"} {
			expectLock(t, settings.Bucket, key, minio.Compliance, 5*time.Hour)
		}
		_, err = putWithSum(t, b, store.Folder+"lease/x")
		check(t, err)
		if deleted, refused := storetest.DeleteVersions(t, client, settings.Bucket, ""); deleted != 1 || refused != 3 {
			t.Errorf("%d versions were deleted and %d not, expected only the lease", deleted, refused)
		}
		if f, err := store.Check(t.Context(), b); err != nil || !f.Lock || f.DefaultRetention {
			t.Errorf("found %+v (%v), expected a lock without a default", f, err)
		}
	})

	t.Run("extension", func(t *testing.T) {
		settings := server.LockedSettings(t, "extension")
		b := openLocked(t, settings, hours).(store.Locker)
		for key, before := range map[string]struct {
			lock store.Lock
			left time.Duration
		}{
			"unlocked": {store.Lock{}, 5 * time.Hour},
			"shorter":  {store.Lock{Period: time.Hour}, 5 * time.Hour},
			"longer":   {store.Lock{Period: 8 * time.Hour}, 10 * time.Hour},
			"trial":    {store.Lock{Period: time.Hour, Governance: true}, 5 * time.Hour},
		} {
			_, err := putWithSum(t, openLocked(t, settings, before.lock), key)
			check(t, err)
			has, err := b.Extend(t.Context(), key, time.Now().Add(hours.Period))
			check(t, err)
			expectLock(t, settings.Bucket, key, map[bool]minio.RetentionMode{false: minio.Compliance, true: minio.Governance}[has.Governance], before.left)
			if has.Governance && !before.lock.Governance || (time.Until(has.Until)-before.left).Abs() > 2*time.Minute {
				t.Errorf("%s: found %+v, expected %s", key, has, before.left)
			}
		}
	})

	t.Run("the store's clock dates the lock", func(t *testing.T) {
		settings := server.LockedSettings(t, "clock")
		ahead := func(d time.Duration) store.Store {
			date := func(r *http.Response) { r.Header.Set("Date", time.Now().Add(d).UTC().Format(http.TimeFormat)) }
			return openLocked(t, through(t, settings, date), hours)
		}
		_, err := putWithSum(t, ahead(-10*time.Minute), "near")
		check(t, err)
		expectLock(t, settings.Bucket, "near", minio.Compliance, 5*time.Hour-10*time.Minute)
		if _, err := putWithSum(t, ahead(9000*time.Hour), "far"); !errors.Is(err, store.ErrClock) {
			t.Errorf("found %v, expected no write with a clock that is a year ahead", err)
		}
	})

	t.Run("a bucket without Object Lock", func(t *testing.T) {
		_, err := store.Check(t.Context(), openLocked(t, server.Settings(t, ""), hours))
		if !errors.Is(err, store.ErrNoLock) || !strings.Contains(err.Error(), "put-object-lock-configuration") {
			t.Errorf("found %v, expected the way to enable it", err)
		}
	})

	t.Run("a server that deletes locked versions", func(t *testing.T) {
		settings := server.LockedSettings(t, "careless")
		settings = through(t, settings, func(r *http.Response) {
			if version := r.Request.URL.Query().Get("versionId"); r.Request.Method == http.MethodDelete && version != "" {
				key := strings.TrimPrefix(r.Request.URL.Path, "/"+settings.Bucket+"/")
				_ = client.RemoveObject(t.Context(), settings.Bucket, key, minio.RemoveObjectOptions{VersionID: version, GovernanceBypass: true})
			}
		})
		_, err := store.Check(t.Context(), openLocked(t, settings, store.Lock{Period: time.Hour, Governance: true}))
		if !errors.Is(err, store.ErrNoLock) {
			t.Errorf("found %v, expected that the test fails", err)
		}
	})

	t.Run("a fault is no refusal", func(t *testing.T) {
		settings := through(t, server.LockedSettings(t, "faulty"), func(r *http.Response) {
			if r.Request.Method == http.MethodDelete && r.Request.URL.Query().Has("versionId") {
				r.StatusCode, r.Body = http.StatusNotImplemented, http.NoBody
				r.Header.Del("Content-Length")
			}
		})
		if f, err := store.Check(t.Context(), openLocked(t, settings, hours)); err == nil || f.Lock {
			t.Errorf("found %+v, expected that the test fails", f)
		}
	})

	t.Run("the policies of deploy/s3", func(t *testing.T) {
		node, read := server.WithPolicies(t, server.LockedSettings(t, "policies"))
		var denied atomic.Int64
		b := openLocked(t, through(t, node, func(r *http.Response) {
			if r.StatusCode == http.StatusForbidden {
				denied.Add(1)
			}
		}), store.Lock{Period: time.Hour, Governance: true})
		lease, former := store.LeaseFile{Store: b, Key: store.Folder + "lease/x"}, store.Object{ETag: store.Absent}
		for token := range uint64(4) {
			var err error
			former, err = lease.Write(t.Context(), store.LeaseRecord{Token: token}, former)
			check(t, err)
		}
		if denied.Load() != 1 {
			t.Errorf("%d requests were denied, expected only the first deletion of a version", denied.Load())
		}
		_, err := store.Check(t.Context(), b)
		check(t, err)
		o, err := putWithSum(t, b, "x")
		check(t, err)
		thief, err := minio.New(strings.TrimPrefix(server.URL, "http://"), &minio.Options{Creds: credentials.NewStaticV4("node", storetest.SecretKey, ""), Region: "us-east-1"})
		check(t, err)
		if thief.RemoveObject(t.Context(), node.Bucket, "x", minio.RemoveObjectOptions{VersionID: o.Version, GovernanceBypass: true}) == nil {
			t.Error("the node has bypassed a lock")
		}
		reader := openLocked(t, read, store.Lock{})
		_, err = reader.Stat(t.Context(), "x")
		check(t, err)
		_, put := putWithSum(t, reader, "y")
		if deleted := reader.Delete(t.Context(), "x", o.ETag); !errors.Is(put, store.ErrCredentials) || !errors.Is(deleted, store.ErrCredentials) {
			t.Errorf("the reader's write: %v; its delete: %v", put, deleted)
		}
		check(t, b.Delete(t.Context(), "x", o.ETag))
	})

	t.Run("default retention", func(t *testing.T) {
		settings := server.LockedSettings(t, "default")
		check(t, client.SetObjectLockConfig(t.Context(), settings.Bucket, new(minio.Compliance), new(uint(1)), new(minio.Days)))
		for _, lock := range []store.Lock{{}, hours} {
			if f, err := store.Check(t.Context(), openLocked(t, settings, lock)); err != nil || !f.DefaultRetention {
				t.Errorf("with %+v: found %+v (%v), expected a default retention", lock, f, err)
			}
		}
	})
}
