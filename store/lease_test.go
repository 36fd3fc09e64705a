package store_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// cuttable is a store that one node cannot reach while cut.
type cuttable struct {
	store.Store
	cut atomic.Bool
}

var errCut = errors.New("no connection")

func (c *cuttable) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	if c.cut.Load() {
		return nil, store.Object{}, errCut
	}
	return c.Store.Open(ctx, key, r)
}

func (c *cuttable) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if c.cut.Load() {
		return store.Object{}, errCut
	}
	return c.Store.Put(ctx, w)
}

// owners records which nodes work.
type owners struct {
	mu      sync.Mutex
	working []string
	changes []string
	both    bool
}

func (o *owners) work(name string) func(context.Context) {
	return func(ctx context.Context) {
		o.change(name, true)
		<-ctx.Done()
		o.change(name, false)
	}
}

func (o *owners) change(name string, works bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if works {
		o.working = append(o.working, name)
		o.changes = append(o.changes, name)
	} else {
		o.working = slices.DeleteFunc(o.working, func(s string) bool { return s == name })
	}
	o.both = o.both || len(o.working) > 1
}

func (o *owners) list() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.changes)
}

// node runs a lease until the returned function is called.
func (o *owners) node(t *testing.T, s store.Store, name string, delay time.Duration, seen func(store.LeaseRecord, error)) (*store.Lease, func()) {
	t.Helper()
	l := store.NewLease(store.Lease{
		Records: leaseFile(s), Owner: name, Delay: func() time.Duration { return delay }, Seen: seen,
		State: func() json.RawMessage { return json.RawMessage(`"of ` + name + `"`) },
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.Run(ctx, o.work(name))
	}()
	return l, func() {
		cancel()
		<-done
	}
}

func leaseFile(s store.Store) store.LeaseFile {
	return store.LeaseFile{Store: s, Key: store.Folder + "lease"}
}

func ignore(store.LeaseRecord, error) {}

func TestLeaseHasOneOwner(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	s := openDir(t, t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		var o owners
		a := &cuttable{Store: s}
		_, stopA := o.node(t, a, "a", 0, ignore)
		synctest.Wait()
		_, stopB := o.node(t, s, "b", 0, ignore)
		time.Sleep(time.Hour)
		if diff := cmp.Diff([]string{"a"}, o.list()); diff != "" {
			t.Fatalf("while a renews its lease (-want +got):\n%s", diff)
		}
		a.cut.Store(true)
		time.Sleep(time.Minute)
		a.cut.Store(false)
		time.Sleep(time.Hour)
		if diff := cmp.Diff([]string{"a", "b"}, o.list()); diff != "" {
			t.Errorf("after a cut link (-want +got):\n%s", diff)
		}
		stopB()
		time.Sleep(6 * time.Second) // less than the expiry
		stopA()
		if diff := cmp.Diff([]string{"a", "b", "a"}, o.list()); diff != "" {
			t.Errorf("after b ended (-want +got):\n%s", diff)
		}
		if o.both {
			t.Error("two nodes worked at the same time")
		}
	})
}

func TestLeasePriority(t *testing.T) {
	s := openDir(t, t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		var o owners
		_, stopB := o.node(t, s, "b", 10*time.Second, ignore)
		time.Sleep(time.Minute + time.Second) // not at the moments of b's renewals, which could win each conflict
		_, stopA := o.node(t, s, "a", 0, ignore)
		time.Sleep(time.Minute + time.Second) // a must not be stopped during a renewal
		if diff := cmp.Diff([]string{"b", "a"}, o.list()); diff != "" {
			t.Errorf("once a node with priority runs (-want +got):\n%s", diff)
		}
		stopA()
		time.Sleep(16 * time.Second)
		stopB()
		if diff := cmp.Diff([]string{"b", "a", "b"}, o.list()); diff != "" {
			t.Errorf("after it ended (-want +got):\n%s", diff)
		}
		if o.both {
			t.Error("two nodes worked at the same time")
		}
	})
}

func TestLeaseOrders(t *testing.T) {
	s := openDir(t, t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		order := func(text string) {
			t.Helper()
			err := store.ChangeOrders(t.Context(), leaseFile(s), func(json.RawMessage) (json.RawMessage, error) {
				return json.RawMessage(text), nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		order(`"before"`)
		var mu sync.Mutex
		var last store.LeaseRecord
		var o owners
		l, stop := o.node(t, s, "a", 0, func(r store.LeaseRecord, err error) {
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				last = r
			}
		})
		for _, text := range []string{`"before"`, `"after"`} {
			order(text)
			l.Poke()
			synctest.Wait()
			mu.Lock()
			if string(last.Orders) != text || string(last.State) != `"of a"` || last.Token != 1 {
				t.Errorf("after the order %s: %+v", text, last)
			}
			mu.Unlock()
		}
		stop()
	})
}

// TestLeaseInVersionedBucket renews a lease in a bucket that keeps all versions, and then while versioning is suspended.
func TestLeaseInVersionedBucket(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t, "--versioning-dir", t.TempDir())
	b, name := server.Bucket(t, ""), server.Settings(t, "").Bucket
	client, err := minio.New(strings.TrimPrefix(server.URL, "http://"), &minio.Options{Creds: credentials.NewStaticV4(storetest.AccessKey, storetest.SecretKey, "")})
	if err != nil {
		t.Fatal(err)
	}
	for i, setVersioning := range []func(context.Context, string) error{client.EnableVersioning, client.SuspendVersioning} {
		if err := setVersioning(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		var renewals atomic.Int64
		var o owners
		l, stop := o.node(t, b, "a", 0, func(store.LeaseRecord, error) { renewals.Add(1) })
		for end := time.Now().Add(time.Minute); renewals.Load() < 10 && time.Now().Before(end); time.Sleep(time.Millisecond) {
			l.Poke()
		}
		stop()
		versions := 0
		for v := range client.ListObjects(t.Context(), name, minio.ListObjectsOptions{Prefix: store.Folder, Recursive: true, WithVersions: true}) {
			if v.Err != nil {
				t.Fatal(v.Err)
			}
			versions++
		}
		r, _, err := leaseFile(b).Read(t.Context())
		most := i + 2 // one more for each renewal that was interrupted by stop
		if err != nil || r.Token != uint64(i+1) || versions > most || renewals.Load() < 10 {
			t.Errorf("%d versions after %d renewals, want at most %d: %+v, %v", versions, renewals.Load(), most, r, err)
		}
	}
}

// silent is a store whose writes never end.
type silent struct{ store.Store }

func (silent) Put(ctx context.Context, _ store.Write) (store.Object, error) {
	<-ctx.Done()
	return store.Object{}, ctx.Err()
}

func TestEndOfALeaseIsNoFaultOfTheStore(t *testing.T) {
	s := silent{openDir(t, t.TempDir())}
	synctest.Test(t, func(t *testing.T) {
		_, stop := new(owners).node(t, s, "a", 0, func(_ store.LeaseRecord, err error) {
			if errors.Is(err, context.Canceled) {
				t.Errorf("found %v, expected no report", err)
			}
		})
		synctest.Wait()
		stop()
	})
}

// refusing is a store that, while refuses is set, rejects each write as if the object had changed.
type refusing struct {
	store.Store
	refuses atomic.Bool
}

func (r *refusing) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if r.refuses.Load() {
		return store.Object{}, store.ErrChanged
	}
	return r.Store.Put(ctx, w)
}

// Without its error, the work would stop in silence: each read of the record succeeds.
func TestStoreThatRefusesAnUnchangedRecord(t *testing.T) {
	for name, fromTheStart := range map[string]bool{"first owner": true, "renewal": false} {
		t.Run(name, func(t *testing.T) {
			s := &refusing{Store: openDir(t, t.TempDir())}
			s.refuses.Store(fromTheStart)
			synctest.Test(t, func(t *testing.T) {
				var o owners
				var last atomic.Pointer[error]
				_, stop := o.node(t, s, "a", 0, func(_ store.LeaseRecord, err error) { last.Store(&err) })
				defer stop()
				synctest.Wait()
				expect := func(refused bool, working ...string) {
					t.Helper()
					for range 30 {
						synctest.Sleep(time.Second)
						err := *last.Load()
						if refused != (err != nil && strings.Contains(err.Error(), "refuses to replace")) || !slices.Equal(o.working, working) {
							t.Fatalf("found %v and the owners %q, expected a refusal: %t, and %q", err, o.working, refused, working)
						}
					}
				}
				s.refuses.Store(true)
				time.Sleep(time.Minute)
				expect(true)
				err := store.ChangeOrders(t.Context(), leaseFile(s), func(m json.RawMessage) (json.RawMessage, error) { return m, nil })
				if err == nil || !strings.Contains(err.Error(), "refuses to replace") {
					t.Errorf("an order: found %v, expected the refusal", err)
				}
				s.refuses.Store(false)
				time.Sleep(time.Minute)
				expect(false, "a")
			})
		})
	}
}
