package main

import (
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob/s3"
	"github.com/kopia/kopia/snapshot"
	"github.com/kopia/kopia/snapshot/restore"
	"github.com/kopia/kopia/snapshot/snapshotfs"
	"github.com/minio/minio-go/v7"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
)

// benchAsOf restores an image from the former versions of a bucket whose objects were deleted and overwritten, and from a
// second bucket that was not attacked.
func benchAsOf(ctx context.Context, o options) {
	dir := must(os.MkdirTemp(o.dir, "pharos-bench-"))
	defer func() { _ = os.RemoveAll(dir) }()
	check(os.WriteFile(filepath.Join(dir, "credentials"), []byte(accessKey+" "+secretKey), 0o600))
	check(os.WriteFile(filepath.Join(dir, "key"), []byte(testkit.NewRecoveryKey()), 0o600))
	for _, kind := range []string{"versitygw", "minio"} {
		if !o.peer(kind) {
			continue
		}
		i := &image{ctx: ctx, dir: dir, size: o.size, server: startS3(ctx, kind, filepath.Join(dir, kind), "--versioning-dir", must(os.MkdirTemp(dir, "")))}
		i.change(1, i.size)
		buckets := map[string]string{"pharos": "attacked", "kopia": "attacked", "normal": "intact"}
		if kind == "versitygw" { // kopia relies on the times of old versions, which are wrong there
			buckets["kopia"] = "intact"
		}
		for _, bucket := range []string{"attacked", "intact"} {
			check(i.server.MakeBucket(ctx, bucket, minio.MakeBucketOptions{ObjectLocking: true}))
			runCopier(exec.CommandContext(ctx, "/proc/self/exe", "recover-once", dir, i.server.url, bucket))
		}
		at := time.Now().Add(time.Second).Format(time.RFC3339)
		time.Sleep(2 * time.Second)
		i.server.attack(ctx, "attacked")
		programs, costs := []string{"pharos", "kopia", "normal"}, map[string][]copyCost{}
		for n := range o.rounds * len(programs) {
			program := programs[(n+n/len(programs))%len(programs)] // they take turns at being the first
			cost := runCopier(exec.CommandContext(ctx, "/proc/self/exe", "as-of-once", dir, i.server.url, buckets[program], program, at))
			check(exec.CommandContext(ctx, "cmp", i.path(), i.restored()).Run())
			check(os.Remove(i.restored()))
			costs[program] = append(costs[program], cost)
		}
		for _, program := range programs {
			cost := medianCost(costs[program])
			fmt.Printf("%-10s %-7s %s; --as-of takes %.2f of that time\n", kind, program, cost, medianCost(costs["pharos"]).wall/cost.wall)
		}
	}
}

// attack deletes and then overwrites all objects.
func (s *s3Server) attack(ctx context.Context, bucket string) {
	for o := range s.ListObjectsIter(ctx, bucket, minio.ListObjectsOptions{Recursive: true}) {
		check(o.Err)
		check(s.RemoveObject(ctx, bucket, o.Key, minio.RemoveObjectOptions{}))
		must(s.PutObject(ctx, bucket, o.Key, strings.NewReader("x"), 1, minio.PutObjectOptions{}))
	}
}

// asOfOnce restores the image with one program. Its arguments are those in benchAsOf.
func asOfOnce(ctx context.Context) {
	dir, url, name, program, at := flag.Arg(1), flag.Arg(2), flag.Arg(3), flag.Arg(4), must(time.Parse(time.RFC3339, flag.Arg(5)))
	to := filepath.Join(dir, "restored")
	if program == "kopia" {
		restoreWithKopia(ctx, dir, to, &s3.Options{
			Endpoint: strings.TrimPrefix(url, "http://"), DoNotUseTLS: true, BucketName: name, Region: "us-east-1",
			AccessKeyID: accessKey, SecretAccessKey: secretKey, PointInTime: &at,
		})
		return
	}
	bucket := must(store.OpenS3(store.S3{Endpoint: url, Bucket: name, CredentialsFile: filepath.Join(dir, "credentials")}))
	if program == "pharos" {
		bucket = must(store.AsOf(ctx, bucket, "", at))
	}
	r := must(backup.Open(ctx, backup.Options{Store: bucket, Key: must(backup.ReadKey(filepath.Join(dir, "key")))}))
	defer r.Close()
	must(r.Restore(ctx, must(r.Points(ctx))[0], backup.RestoreOptions{To: to}, &meter.Progress{}))
}

// restoreWithKopia does the work of 'kopia repository connect' and 'kopia restore', with an empty cache. Like Pharos, it
// waits for the disk.
func restoreWithKopia(ctx context.Context, dir, to string, o *s3.Options) {
	work := must(os.MkdirTemp(dir, "kopia-"))
	defer func() { _ = os.RemoveAll(work) }()
	config, password := filepath.Join(work, "config"), string(must(os.ReadFile(filepath.Join(dir, "key"))))
	check(repo.Connect(ctx, config, must(s3.New(ctx, o, false)), password, &repo.ConnectOptions{
		ReadOnly:       true,
		CacheDirectory: work, ContentCacheSizeBytes: 5000 << 20, MetadataCacheSizeBytes: 5000 << 20,
	}))
	r := must(repo.Open(ctx, config, password, &repo.Options{DisableInternalLog: true}))
	defer func() { _ = r.Close(ctx) }()
	point := must(snapshot.ListSnapshots(ctx, r, must(snapshot.ListSources(ctx, r))[0]))[0]
	out := &restore.FilesystemOutput{TargetPath: filepath.Join(work, "out"), SkipOwners: true}
	check(out.Init(ctx))
	must(restore.Entry(ctx, r, out, must(snapshotfs.SnapshotRoot(r, point)), restore.Options{Parallel: 8, RestoreDirEntryAtDepth: math.MaxInt32}))
	check(os.Rename(filepath.Join(out.TargetPath, "source"), to))
	f := must(os.Open(to))
	check(f.Sync())
	check(f.Close())
}
