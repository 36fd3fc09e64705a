//go:build !race

package replication

import (
	"context"
	"errors"
	"flag"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

const oneDay = 24 * time.Hour

var agedDays = flag.Int("days", 400, "the days through which TestAgeing lives")

// The retention is reached after 186 days.
var (
	agedRetention = backup.Retention{Daily: 7, Weekly: 4, Monthly: 6, Log: 14 * oneDay}
	agedLock      = store.Lock{Period: 7 * oneDay}
)

// TestAgeing lets files, a machine and two databases live through 400 days in a locked bucket that fails on some of them.
// The schedule, the backups, the retention, the merges, the locks and the client of S3 are real. The leases are left out:
// their 7 million renewals would take hours.
func TestAgeing(t *testing.T) {
	tier.Soak(t, 48*time.Minute, tier.Seeded)
	seed, today := tier.Seed(t), time.Now().Truncate(oneDay).Add(oneDay)
	shortenKeyDerivation(t)
	defer debug.SetGCPercent(debug.SetGCPercent(300)) // the heap is small, and each piece of a log has a compressor
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(today)) // caches compare the clock with the times of their files
		d := newAgedDeployment(t, seed)
		for day := 1; day <= *agedDays && !t.Failed(); day++ {
			d.live(today.Add(time.Duration(day-1) * oneDay))
			if day%20 == 0 {
				d.restoreAll()
				t.Logf("RESULT day %d: %v", day, d.latest())
			}
		}
		d.expectLevel()
	})
}

//go:linkname keyDerivers github.com/kopia/kopia/internal/crypto.keyDerivers
var keyDerivers map[string]interface{ derive() }

// shortenKeyDerivation saves up to half an hour: the repositories are opened 3,000 times. kopia has no setting for that.
func shortenKeyDerivation(t *testing.T) {
	field := reflect.ValueOf(keyDerivers["pbkdf2-sha256-600000"]).Elem().FieldByName("iterations")
	iterations, usual := (*int)(unsafe.Pointer(field.UnsafeAddr())), int(field.Int())
	*iterations = 1
	t.Cleanup(func() { *iterations = usual })
}

// agedDeployment is the jobs of one node, and the network to their bucket.
type agedDeployment struct {
	t      *testing.T
	folder string
	bucket storetest.SimulatedBucket
	jobs   []*job

	requests atomic.Int64
	mu       sync.Mutex // guards the fields below
	random   *rand.Rand
	fault    func(*http.Request) (*http.Response, error) // nil on most days

	figures map[string][]int64 // in the order of their days
}

func newAgedDeployment(t *testing.T, seed int) *agedDeployment {
	d := &agedDeployment{t: t, folder: t.TempDir(), random: rand.New(rand.NewPCG(uint64(seed), 0)), figures: map[string][]int64{}}
	dir := t.TempDir()
	testkit.WriteFiles(t, dir, map[string]string{"key": testkit.NewRecoveryKey(), "credentials": "access secret"})
	bucket := store.S3{Endpoint: "http://vault.example", Bucket: "vault", CredentialsFile: dir + "/credentials", Lock: agedLock, Network: d}
	nightly, _ := ParseCron("TZ=UTC 0 2 * * *")
	dataset := func(name string, db *Database) Dataset {
		return Dataset{
			Name: name, Source: Location{Settings: Settings{Dir: dir + "/" + name}}, Incremental: nightly, Full: Every(7 * oneDay), MaxChange: 1,
			Targets: []Location{{Name: "vault", S3: bucket, Prefix: name + "/"}},
			Points:  &Points{Database: db, KeyFile: dir + "/key", Retention: agedRetention}, trust: Config{}.readOnly(),
		}
	}
	withLog := func(name string, engine database.Engine, perStream int) (Dataset, agedSource) {
		set := dataset(name, &Database{Name: name, Engine: engine})
		return set, agedDatabase{set.method().(databaseMethod), newChanging(seed, 200_000), time.Now(), perStream}
	}
	files, web := dataset("files", nil), dataset("web", nil)
	d.start(files, agedFiles{pointMethod{Dataset: files}, newChanging(seed, 50*agedFileSize)})
	d.start(web, &agedMachine{Dataset: web, changing: newChanging(seed, 1_000_000)})
	d.start(withLog("postgresql", database.PostgreSQL, math.MaxInt32))
	d.start(withLog("mariadb", database.MariaDB, 80))
	return d
}

// start does the work of method.own, without its polls of the servers and of the repository.
func (d *agedDeployment) start(set Dataset, source agedSource) {
	ctx := d.t.Context()
	j := newJob(Config{Folder: d.folder}, set, set.Targets[0], slog.New(slog.DiscardHandler))
	j.method, j.lease = source, store.NewLease(store.Lease{})
	at, err := j.target.Open()
	if err != nil {
		d.t.Fatal(err)
	}
	home := target{Place: at, locker: at.Store.(store.Locker)}
	points, _ := source.points()
	d.jobs = append(d.jobs, j)
	d.t.Cleanup(start(ctx, func(ctx context.Context) { j.work(ctx, home, nil) }))
	d.t.Cleanup(start(ctx, func(ctx context.Context) { points.keepLocks(ctx, j, home) }))
	if db, is := source.(agedDatabase); is {
		d.t.Cleanup(start(ctx, func(ctx context.Context) { db.stream(ctx, j, at) }))
		d.t.Cleanup(start(ctx, logCopy{j, db.databaseMethod, at}.keepMerged))
	}
}

// RoundTrip is the network.
func (d *agedDeployment) RoundTrip(r *http.Request) (*http.Response, error) {
	d.requests.Add(1)
	if strings.HasSuffix(r.URL.Path, "/kopia.blobcfg") {
		// kopia has just cached its settings. By the real time of that file, it would read them again for each block.
		dataset := strings.Split(r.URL.Path, "/")[2]
		_ = os.Chtimes(filepath.Join(d.folder, "recovery", dataset, "vault/cache/kopia.repository"), time.Now(), time.Now())
	}
	d.mu.Lock()
	fault := d.fault
	d.mu.Unlock()
	if fault != nil {
		return fault(r)
	}
	return d.bucket.RoundTrip(r)
}

func (d *agedDeployment) draw(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.random.IntN(n)
}

// These are the requests that may be delayed, and those that get no fault. The simulated clock stops while a goroutine waits
// for a mutex, and kopia holds one during most requests. So those fail at once, unless kopia would pause and repeat them,
// or leave goroutines behind.
var (
	delayable = regexp.MustCompile(`(/|%2F)log(/|%2F)|retention|versioning|^PUT .*/p[0-9a-f]{32}`)
	spared    = regexp.MustCompile(`^GET .*(/|%2F)(x|[pqs](&|$))`)
)

// newFault returns a store that stalls, throttles, fails, or loses its answers. It hits all requests, or a part of them.
func (d *agedDeployment) newFault() func(*http.Request) (*http.Response, error) {
	kind, every := d.draw(4), []int{1, 2, 20}[d.draw(3)]
	refuse := func(r *http.Request, status int, code string) (*http.Response, error) {
		return &http.Response{StatusCode: status, Request: r, Body: io.NopCloser(strings.NewReader("<Error><Code>" + code + "</Code></Error>"))}, nil
	}
	return func(r *http.Request) (*http.Response, error) {
		line := r.Method + " " + r.URL.String()
		if d.draw(every) != 0 || spared.MatchString(line) {
			return d.bucket.RoundTrip(r)
		}
		if kind == 3 {
			_, _ = d.bucket.RoundTrip(r)
		}
		switch {
		case !delayable.MatchString(line):
			return refuse(r, http.StatusForbidden, "AccessDenied")
		case kind == 0:
			<-r.Context().Done()
			return nil, r.Context().Err()
		case kind == 1:
			return refuse(r, http.StatusServiceUnavailable, "SlowDown")
		case kind == 2:
			return refuse(r, http.StatusInternalServerError, "InternalError")
		}
		return nil, unix.ECONNRESET
	}
}

func (d *agedDeployment) setFault(fault func(*http.Request) (*http.Response, error)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = fault
}

// sessionMarker matches the object that a failed run leaves. No restore needs it.
var sessionMarker = regexp.MustCompile(`/s[0-9a-f]{32}`)

// live lets a day pass. One night in eight has a fault of up to ten hours, which is forgotten by the evening.
func (d *agedDeployment) live(midnight time.Time) {
	before := d.requests.Load()
	if d.draw(8) == 0 {
		time.Sleep(time.Until(midnight.Add(time.Duration(60+d.draw(70)) * time.Minute)))
		d.setFault(d.newFault())
		time.Sleep(time.Duration(d.draw(600)) * time.Minute)
		d.setFault(nil)
	}
	synctest.Sleep(time.Until(midnight.Add(oneDay - 10*time.Second)))
	for _, j := range d.jobs {
		s := j.status()
		if s.Condition != InSync || s.CompleteTo.Before(midnight) || s.LockBehind(time.Now()) || s.Locks.Error != "" || time.Since(s.Full) > 15*oneDay && !s.Full.IsZero() {
			d.t.Errorf("%s in the evening of %v: found %+v", s.Dataset, midnight, s.State)
		}
		if s.Damage != nil { // a store that fails has no damage
			d.t.Errorf("%s in the evening of %v: found %q", s.Dataset, midnight, s.Damage.Lines())
		}
	}
	stored := d.bucket.Expire()
	for key, until := range stored.Locks {
		if time.Until(until) < agedLock.Period && !sessionMarker.MatchString(key) {
			d.t.Errorf("in the evening of %v, the lock of %s ends at %v", midnight, key, until)
		}
	}
	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // pools keep their buffers for one round
	runtime.ReadMemStats(&memory)
	d.note("objects", int64(len(stored.Locks)))
	d.note("versions", int64(stored.Versions))
	d.note("stored bytes", int64(stored.Bytes))
	d.note("requests a day", d.requests.Load()-before)
	d.note("heap bytes", int64(memory.HeapAlloc)-int64(stored.Bytes))
	var index int64
	caches, _ := filepath.Glob(d.folder + "/recovery/*/vault/cache/indexes")
	for _, cache := range caches {
		index += folderSize(cache)
	}
	d.note(agedIndex, index)
	d.note("other bytes in the data folder", folderSize(d.folder)-index)
}

func (d *agedDeployment) note(figure string, value int64) {
	d.figures[figure] = append(d.figures[figure], value)
}

func (d *agedDeployment) latest() map[string]int64 {
	all := map[string]int64{}
	for figure, values := range d.figures {
		all[figure] = values[len(values)-1]
	}
	return all
}

// folderSize returns the space that the files in a folder use, in blocks of 4 KiB.
func folderSize(folder string) (size int64) {
	_ = filepath.WalkDir(folder, func(file string, _ fs.DirEntry, _ error) error {
		if info, err := os.Lstat(file); err == nil {
			size += (info.Size() + 4095) / 4096 * 4096
		}
		return nil
	})
	return size
}

// measure notes the requests and the real time of some work.
func (d *agedDeployment) measure(name string, work func()) {
	var began, ended unix.Timespec
	before := d.requests.Load()
	err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &began)
	work()
	if err := errors.Join(err, unix.ClockGettime(unix.CLOCK_MONOTONIC, &ended)); err != nil {
		d.t.Fatal(err)
	}
	d.note(name+" requests", d.requests.Load()-before)
	d.note(name+" ms", (ended.Nano()-began.Nano())/1e6)
}

// restoreAll opens all repositories as a new node would, and restores each recovery point.
func (d *agedDeployment) restoreAll() {
	ctx := d.t.Context()
	opened := make([]storedPoints, len(d.jobs))
	d.measure("start", func() {
		for i, j := range d.jobs {
			var err error
			points, _ := j.method.points()
			opened[i], err = points.open(ctx, "", nil)
			if err != nil {
				d.t.Fatal(err)
			}
		}
	})
	restore := func(i int, points []backup.Point) {
		for _, p := range points {
			if err := d.jobs[i].method.(agedSource).checkRestore(ctx, opened[i], p); err != nil {
				d.t.Errorf("%s at %v: %v", d.jobs[i].dataset.Name, p.Time, err)
			}
		}
	}
	d.measure("restore", func() {
		for i := range d.jobs {
			restore(i, opened[i].list[:1])
		}
	})
	lived := time.Duration(len(d.figures["objects"])) * oneDay
	for i, stored := range opened {
		restore(i, stored.list[1:])
		oldest := time.Since(stored.list[len(stored.list)-1].Time)
		if n := len(stored.list); n < 7 || n > 17 || oldest < min(lived-31*oneDay, 120*oneDay) {
			d.t.Errorf("%s: found %d recovery points, the oldest after %v", d.jobs[i].dataset.Name, n, oldest)
		}
		stored.Close()
	}
}

// agedIndex is the one figure that grows with the age: kopia keeps the entries of deleted blocks. See docs/sizes.md.
const agedIndex = "bytes of the cached index"

// expectLevel compares the last quarter of each figure with the quarter before. One that grows with the age would have
// 1.4 times the value. Real times are only printed.
func (d *agedDeployment) expectLevel() {
	median := func(values []int64) int64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
	for _, figure := range slices.Sorted(maps.Keys(d.figures)) {
		values := d.figures[figure]
		n := len(values)
		before, last := median(values[n/2:max(n*3/4, n/2+1)]), median(values[n*3/4:])
		d.t.Logf("RESULT %s: %d in the third quarter, %d in the last", figure, before, last)
		allowed := before * 6 / 5
		if figure == agedIndex {
			allowed = before * 3 / 2
		}
		if last > allowed && !strings.HasSuffix(figure, " ms") {
			d.t.Errorf("%s: found %d, expected at most %d: %v", figure, last, allowed, values)
		}
	}
}
