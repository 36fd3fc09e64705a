package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
)

// image is a file, or a tree of files, that is stored in buckets and restored.
type image struct {
	ctx      context.Context
	dir      string
	size     int64 // 0 for a tree
	server   *s3Server
	slow     string // URL of a proxy that delays each request to the server
	requests atomic.Int64
}

// delay starts the proxy.
func (i *image) delay(by time.Duration) {
	forward := httputil.NewSingleHostReverseProxy(must(url.Parse(i.server.url)))
	forward.Transport = &http.Transport{MaxIdleConnsPerHost: 100, DisableCompression: true}
	i.slow = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		i.requests.Add(1)
		time.Sleep(by)
		forward.ServeHTTP(w, r)
	})).URL
}

func (i *image) path() string     { return filepath.Join(i.dir, "source") }
func (i *image) restored() string { return filepath.Join(i.dir, "restored") }

// change writes n blocks of random data at the same distance from each other.
func (i *image) change(n, size int64) {
	f := must(os.OpenFile(i.path(), os.O_CREATE|os.O_WRONLY, 0o600))
	for k := range n {
		must(io.CopyBuffer(io.NewOffsetWriter(f, i.size/n*k/size*size), io.LimitReader(rand.Reader, size), make([]byte, 1<<20)))
	}
	check(f.Close())
	time.Sleep(3 * time.Second) // Pharos reads files again that changed in the last two seconds before a backup
}

func (i *image) restic(url, bucket string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(i.ctx, "restic", append([]string{"-q", "-r", "s3:" + url + "/" + bucket, "--cache-dir", filepath.Join(i.dir, "cache-"+bucket)}, args...)...)
	cmd.Env = append(os.Environ(), "RESTIC_PASSWORD=bench", "AWS_ACCESS_KEY_ID="+accessKey, "AWS_SECRET_ACCESS_KEY="+secretKey)
	return cmd
}

// process returns a process that stores the image in a bucket or restores it.
func (i *image) process(program, url, bucket string, restore bool) *exec.Cmd {
	switch {
	case program == "restic" && restore:
		return i.restic(url, bucket, "restore", "latest", "--target", i.restored())
	case program == "restic":
		return i.restic(url, bucket, "backup", i.path())
	case restore:
		return exec.CommandContext(i.ctx, "/proc/self/exe", "recover-once", i.dir, url, bucket, i.restored())
	}
	return exec.CommandContext(i.ctx, "/proc/self/exe", "recover-once", i.dir, url, bucket)
}

// compare deletes the restored data. It fails if that of Pharos differs, and counts the differences of restic.
func (i *image) compare(program string) {
	source, restored := i.path(), i.restored()
	if program == "restic" {
		restored = filepath.Join(restored, source)
	}
	if i.size == 0 {
		source += "/"
	}
	differences := must(exec.CommandContext(i.ctx, "rsync", "-aHAXnci", "--delete", "--modify-window=-1", source, restored).Output())
	if n := bytes.Count(differences, []byte("\n")); n > 0 && program == "restic" {
		fmt.Printf("restic has %d differences:\n%s\n", n, lastLines(differences, 3))
	} else if n > 0 {
		check(fmt.Errorf("%d differences:\n%s", n, lastLines(differences, 20)))
	}
	check(os.RemoveAll(i.restored()))
}

// recoverOnce makes a recovery point and deletes expired ones, or restores the latest. Its arguments are those of image.process.
func recoverOnce(ctx context.Context) error {
	dir, restore := flag.Arg(1), flag.Arg(4)
	bucket, err := store.OpenS3(store.S3{Endpoint: flag.Arg(2), Bucket: flag.Arg(3), CredentialsFile: filepath.Join(dir, "credentials")})
	if err != nil {
		return err
	}
	key, err := backup.ReadKey(filepath.Join(dir, "key"))
	if err != nil {
		return err
	}
	o, progress := backup.Options{Store: bucket, Key: key}, &meter.Progress{}
	if restore == "" {
		o.Folder = filepath.Join(dir, "cache-"+flag.Arg(3))
	}
	r, err := backup.Create(ctx, o)
	if err != nil {
		return err
	}
	defer r.Close()
	if restore != "" {
		points, err := r.Points(ctx)
		if err == nil {
			_, err = r.Restore(ctx, points[0], backup.RestoreOptions{To: restore}, progress)
		}
		return err
	}
	from, err := backup.OpenSource(filepath.Join(dir, "source"))
	if err == nil {
		_, err = r.Backup(ctx, from, false, progress)
	}
	if err == nil {
		err = r.Expire(ctx, backup.Retention{Hourly: 24})
	}
	return err
}

// newImage starts the server. The source does not exist yet.
func newImage(ctx context.Context, o options) (_ *image, remove func()) {
	dir := must(os.MkdirTemp(o.dir, "pharos-bench-"))
	check(os.WriteFile(filepath.Join(dir, "credentials"), []byte(accessKey+" "+secretKey), 0o600))
	check(os.WriteFile(filepath.Join(dir, "key"), []byte(testkit.NewRecoveryKey()), 0o600))
	i := &image{ctx: ctx, dir: dir, size: o.size, server: startS3(ctx, "versitygw", filepath.Join(dir, "versitygw"))}
	return i, func() { _ = os.RemoveAll(dir) }
}

// benchSizes compares the memory for a large source. The disk needs room for three times its size.
func benchSizes(ctx context.Context, o options) {
	i, remove := newImage(ctx, o)
	defer remove()
	works := []imageWork{treeWorks[0], treeWorks[2]}
	if o.objects == 1 {
		i.change(1, i.size)
	} else {
		works = treeWorks[:2]
		check(os.Mkdir(i.path(), 0o755))
		for n, content := 0, make([]byte, o.size); n < o.objects; n++ {
			_, _ = rand.Read(content)
			check(os.WriteFile(fmt.Sprintf("%s/file-%09d.txt", i.path(), n), content, 0o644))
		}
		time.Sleep(3 * time.Second) // see change
	}
	for _, program := range slices.DeleteFunc([]string{"pharos", "restic"}, func(name string) bool { return !o.peer(name) }) {
		check(i.server.MakeBucket(ctx, program, minio.MakeBucketOptions{}))
		if program == "restic" {
			runCopier(i.restic(i.server.url, program, "init"))
		}
		for _, work := range works {
			i.measure(work, program, program)
		}
		i.server.drop(ctx, program)
	}
}

// benchRecovery stores and restores an image, or a copy of some folders, with Pharos and restic.
func benchRecovery(ctx context.Context, o options) {
	i, remove := newImage(ctx, o)
	defer remove()
	i.delay(40 * time.Millisecond)
	works := imageWorks
	if o.tree != "" {
		works, i.size = treeWorks, 0
		check(os.Mkdir(i.path(), 0o755))
		check(exec.CommandContext(ctx, "cp", append([]string{"-a", "-t", i.path()}, strings.Split(o.tree, ",")...)...).Run())
		time.Sleep(3 * time.Second) // see change
	}
	costs := map[string][]copyCost{} // by work and program
	for round := range o.rounds {
		i.round(round, works, costs)
	}
	for _, work := range works {
		p, r := medianCost(costs[work.name+"pharos"]), medianCost(costs[work.name+"restic"])
		fmt.Printf("%-20s pharos %s   restic %s   %.2f of the time\n", work.name, p, r, p.wall/r.wall)
	}
}

// imageWork is a backup or a restore.
type imageWork struct {
	name    string
	change  func(*image) // before a backup; nil: the image is restored
	delayed bool
	first   bool // it begins with empty buckets
}

var (
	imageWorks = []imageWork{
		{name: "first backup", change: func(i *image) { i.change(1, i.size) }, first: true},
		{name: "unchanged", change: func(*image) {}},
		{name: "1 % changed", change: func(i *image) { i.change(1, i.size/100) }},
		{name: "1 % in blocks", change: func(i *image) { i.change(i.size/100>>17, 1<<17) }},
		{name: "restore"},
		{name: "restore with delay", delayed: true},
	}
	treeWorks = []imageWork{
		{name: "first backup", change: func(*image) {}, first: true},
		{name: "unchanged", change: func(*image) {}},
		{name: "restore"},
		{name: "backup with delay", change: func(*image) {}, first: true, delayed: true},
		{name: "restore with delay", delayed: true},
	}
)

// round does all works. The programs take turns at being the first.
func (i *image) round(n int, works []imageWork, costs map[string][]copyCost) {
	programs := []string{"pharos", "restic"}
	if n%2 == 1 {
		slices.Reverse(programs)
	}
	var buckets map[string]string // by program
	for k, work := range works {
		if work.first {
			buckets = map[string]string{}
			for _, program := range programs {
				buckets[program] = fmt.Sprintf("%s-%d-%d", program, n, k)
				check(i.server.MakeBucket(i.ctx, buckets[program], minio.MakeBucketOptions{}))
				defer i.server.drop(i.ctx, buckets[program])
			}
			runCopier(i.restic(i.server.url, buckets["restic"], "init"))
		}
		if work.change != nil {
			work.change(i)
		}
		for _, program := range programs {
			costs[work.name+program] = append(costs[work.name+program], i.measure(work, program, buckets[program]))
		}
	}
}

// measure does a work with a program.
func (i *image) measure(work imageWork, program, bucket string) copyCost {
	url := i.server.url
	if work.delayed {
		url = i.slow
	}
	stored, requests := i.server.stored(i.ctx, bucket), i.requests.Load()
	syscall.Sync() // the data of the former work
	cost := runCopier(i.process(program, url, bucket, work.change == nil))
	if work.change == nil {
		i.compare(program)
	}
	stored = i.server.stored(i.ctx, bucket) - stored
	fmt.Printf("%-20s %s %s, %5.1f MB stored, %d requests delayed\n", work.name, program, cost, float64(stored)/1e6, i.requests.Load()-requests)
	return cost
}

// stored returns the size of all objects in a bucket.
func (s *s3Server) stored(ctx context.Context, bucket string) (size int64) {
	for o := range s.ListObjects(ctx, bucket, minio.ListObjectsOptions{Recursive: true}) {
		check(o.Err)
		size += o.Size
	}
	return size
}
