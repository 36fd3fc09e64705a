package replication

import (
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestTargetWithoutConditions copies to servers that ignore or refuse conditions. They need run_on, and the owner must not
// overwrite the orders of operators.
func TestTargetWithoutConditions(t *testing.T) {
	tier.System(t)
	refusing := func(status int, code string, headers ...string) func(*storetest.Server, testing.TB) string {
		return func(s *storetest.Server, t testing.TB) string {
			return s.Refusing(t, func(r *http.Request) (int, string) {
				if slices.ContainsFunc(headers, func(name string) bool { return r.Header.Get(name) != "" }) {
					return status, code
				}
				return 0, ""
			})
		}
	}
	for name, proxy := range map[string]func(*storetest.Server, testing.TB) string{
		"ignored":         (*storetest.Server).WithoutConditions,
		"not implemented": refusing(http.StatusNotImplemented, "NotImplemented", "If-Match", "If-None-Match", "X-Amz-Copy-Source-If-Match"),
		"never met":       refusing(http.StatusPreconditionFailed, "PreconditionFailed", "If-Match"),
	} {
		t.Run(name, func(t *testing.T) { testWithoutConditions(t, proxy) })
	}
}

func testWithoutConditions(t *testing.T, proxy func(*storetest.Server, testing.TB) string) {
	server := storetest.StartServer(t)
	b := newBench(t)
	d := &b.cfg.Datasets[0]
	d.Targets[0].Settings = Settings{S3: server.Settings(t, "target")}
	d.Targets[0].S3.Endpoint = proxy(server, t)
	b.put(t, 0, 3, "new")
	r, stop := b.node(t, "a")
	defer stop()
	expect := func(want Condition) Status {
		t.Helper()
		return await(t, r, func(s Status) bool { return s.Condition == want })
	}
	if s := expect(Blocked); !strings.HasSuffix(s.Reason, "set datasets.photos.run_on to one node") {
		t.Errorf("without run_on: %s", s.Reason)
	}
	next := b.cfg
	next.Node, next.Datasets = "a", []Dataset{*d}
	next.Datasets[0].RunOn = "a"
	r.Reconfigure(next)
	done := expect(InSync).Done
	for _, paused := range []bool{true, false} {
		if err := r.Order(t.Context(), "photos", "", func(o *Orders) { o.Paused = paused }); err != nil {
			t.Fatal(err)
		}
		expect(map[bool]Condition{true: Paused, false: InSync}[paused])
	}
	next.Node = "b"
	if err := New(next, b.cluster.of("b"), slog.New(slog.DiscardHandler)).Order(t.Context(), "photos", "", func(*Orders) {}); !errors.Is(err, ErrElsewhere) {
		t.Errorf("an order on another node: found %v", err)
	}
	b.put(t, 0, 1, "changed") // its former version is copied to the trash
	if err := r.Order(t.Context(), "photos", "", func(o *Orders) { o.Run++ }); err != nil {
		t.Fatal(err)
	}
	await(t, r, func(s Status) bool { return s.Complete > done })
}

// TestOrderBesideRunOn gives an order on another node than that of run_on, as a run does after a restore.
func TestOrderBesideRunOn(t *testing.T) {
	b := newBench(t)
	b.cfg.Datasets[0].RunOn = "a"
	b.put(t, 0, 3, "new")
	owner, stop := b.node(t, "a")
	defer stop()
	await(t, owner, func(s Status) bool { return s.Condition == InSync })
	other, stopOther := b.node(t, "b")
	defer stopOther()
	testkit.Eventually(t, func() error { return other.Order(t.Context(), "photos", "", func(o *Orders) { o.Paused = true }) })
	await(t, owner, func(s Status) bool { return s.Condition == Paused })
}

// await returns the first status that fulfils a condition.
func await(t *testing.T, r *Replicator, fulfils func(Status) bool) Status {
	t.Helper()
	return testkit.Await(t, func() Status { return only(t, r) }, fulfils)
}

// TestSuspendedVersioning suspends the versioning of the target after the job began. Overwritten objects go to the trash.
func TestSuspendedVersioning(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t, "--versioning-dir", t.TempDir())
	b := newBench(t)
	settings := server.Settings(t, "target")
	b.cfg.Datasets[0].Targets[0].Settings = Settings{S3: settings}
	client, err := minio.New(strings.TrimPrefix(server.URL, "http://"), &minio.Options{Creds: credentials.NewStaticV4(storetest.AccessKey, storetest.SecretKey, "")})
	if err != nil {
		t.Fatal(err)
	}
	if err := client.EnableVersioning(t.Context(), settings.Bucket); err != nil {
		t.Fatal(err)
	}
	r, stop := b.node(t, "a")
	defer stop()
	await(t, r, func(s Status) bool { return s.Condition == InSync })
	for i, text := range []string{"one", "two", "three"} {
		if text == "three" {
			if err := client.SuspendVersioning(t.Context(), settings.Bucket); err != nil {
				t.Fatal(err)
			}
		}
		b.put(t, 0, 1, text)
		if err := r.Order(t.Context(), "photos", "", func(o *Orders) { o.Run++ }); err != nil {
			t.Fatal(err)
		}
		await(t, r, func(s Status) bool { return s.Complete == uint64(i+1) })
	}
	target := server.Bucket(t, "target")
	if trash := storetest.Keys(t, target, trashPrefix("photos")); len(trash) != 1 || storetest.Content(t, target, trash[0]) != "two" {
		t.Errorf("the trash has %q", trash)
	}
}
