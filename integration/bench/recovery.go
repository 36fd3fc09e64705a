package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"filippo.io/age"
	"github.com/minio/minio-go/v7"

	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// image is a file that is stored in buckets and restored.
type image struct {
	ctx      context.Context
	dir      string
	size     int64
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

func (i *image) path() string     { return filepath.Join(i.dir, "image.raw") }
func (i *image) restored() string { return filepath.Join(i.dir, "restored") }

// change writes n blocks of random data at the same distance from each other.
func (i *image) change(n, size int64) {
	f := must(os.OpenFile(i.path(), os.O_CREATE|os.O_WRONLY, 0o600))
	block := make([]byte, size)
	for k := range n {
		_, _ = rand.Read(block)
		_ = must(f.WriteAt(block, i.size/n*k/size*size))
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

// compare fails if the restored image differs, and deletes it.
func (i *image) compare() {
	restored := i.restored()
	if must(os.Stat(restored)).IsDir() {
		restored = filepath.Join(restored, i.path())
	}
	check(exec.CommandContext(i.ctx, "cmp", i.path(), restored).Run())
	check(os.RemoveAll(i.restored()))
}

// recoverOnce makes a recovery point and deletes expired ones, or restores the latest. Its arguments are those of image.process.
func recoverOnce(ctx context.Context) error {
	dir, restore := flag.Arg(1), flag.Arg(4)
	bucket, err := store.OpenS3(store.S3{Endpoint: flag.Arg(2), Bucket: flag.Arg(3), CredentialsFile: filepath.Join(dir, "credentials")})
	if err != nil {
		return err
	}
	key, err := recovery.ReadKey(filepath.Join(dir, "key"))
	if err != nil {
		return err
	}
	o, progress := recovery.Options{Store: bucket, Key: key}, &replication.Progress{}
	if restore == "" {
		o.Folder = filepath.Join(dir, "cache-"+flag.Arg(3))
	}
	r, err := recovery.Create(ctx, o)
	if err != nil {
		return err
	}
	defer r.Close()
	if restore != "" {
		points, err := r.Points(ctx)
		if err == nil {
			_, err = r.Restore(ctx, points[0], recovery.RestoreOptions{To: restore}, progress)
		}
		return err
	}
	from, err := recovery.OpenSource(filepath.Join(dir, "image.raw"))
	if err == nil {
		_, err = r.Backup(ctx, from, false, progress)
	}
	if err == nil {
		err = r.Expire(ctx, recovery.Retention{Hourly: 24})
	}
	return err
}

// benchRecovery stores and restores an image with Pharos and restic.
func benchRecovery(ctx context.Context, o options) {
	dir := must(os.MkdirTemp(o.dir, "pharos-bench-"))
	defer func() { _ = os.RemoveAll(dir) }()
	check(os.WriteFile(filepath.Join(dir, "credentials"), []byte(accessKey+" "+secretKey), 0o600))
	check(os.WriteFile(filepath.Join(dir, "key"), []byte(must(age.GenerateX25519Identity()).String()), 0o600))
	i := &image{ctx: ctx, dir: dir, size: o.size, server: startS3(ctx, "versitygw", filepath.Join(dir, "versitygw"))}
	i.delay(40 * time.Millisecond)
	costs := map[string][]copyCost{} // by work and program
	for round := range o.rounds {
		i.round(round, costs)
	}
	for _, work := range imageWorks {
		p, r := medianCost(costs[work.name+"pharos"]), medianCost(costs[work.name+"restic"])
		fmt.Printf("%-20s pharos %s   restic %s   %.2f of the time\n", work.name, p, r, p.wall/r.wall)
	}
}

var imageWorks = []struct {
	name   string
	change func(*image) // nil: the image is restored
}{
	{"first backup", func(i *image) { i.change(1, i.size) }},
	{"unchanged", func(*image) {}},
	{"1 % changed", func(i *image) { i.change(1, i.size/100) }},
	{"1 % in blocks", func(i *image) { i.change(i.size/100>>17, 1<<17) }},
	{"restore", nil},
	{"restore with delay", nil},
}

// round does all works with new buckets. The programs take turns at being the first.
func (i *image) round(n int, costs map[string][]copyCost) {
	programs := []string{"pharos", "restic"}
	if n%2 == 1 {
		slices.Reverse(programs)
	}
	bucket := func(program string) string { return fmt.Sprintf("%s-%d", program, n) }
	for _, program := range programs {
		check(i.server.MakeBucket(i.ctx, bucket(program), minio.MakeBucketOptions{}))
		defer i.server.drop(i.ctx, bucket(program))
	}
	runCopier(i.restic(i.server.url, bucket("restic"), "init"))
	for _, work := range imageWorks {
		url := i.server.url
		if work.change != nil {
			work.change(i)
		} else if work.name != "restore" {
			url = i.slow
		}
		for _, program := range programs {
			stored, requests := i.server.stored(i.ctx, bucket(program)), i.requests.Load()
			cost := runCopier(i.process(program, url, bucket(program), work.change == nil))
			costs[work.name+program] = append(costs[work.name+program], cost)
			if work.change == nil {
				i.compare()
			}
			stored = i.server.stored(i.ctx, bucket(program)) - stored
			fmt.Printf("%-20s %s %s, %5.1f MB stored, %d requests delayed\n", work.name, program, cost, float64(stored)/1e6, i.requests.Load()-requests)
		}
	}
}

// stored returns the size of all objects in a bucket.
func (s *s3Server) stored(ctx context.Context, bucket string) (size int64) {
	for o := range s.ListObjects(ctx, bucket, minio.ListObjectsOptions{Recursive: true}) {
		check(o.Err)
		size += o.Size
	}
	return size
}
