package main

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sync/errgroup"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// The credentials of the S3 servers.
const accessKey, secretKey = "pharos", "pharos-secret"

// s3Server is a running S3 server with its client.
type s3Server struct {
	*minio.Client
	url string
	dir string // has a folder for each bucket, with a file or folder for each object
}

// startS3 starts integration/peers/KIND, which ends with this process. The options are those of versitygw's backend.
func startS3(ctx context.Context, kind, dir string, options ...string) *s3Server {
	port, release, err := testkit.ReservePort()
	check(err)
	defer release()
	address := fmt.Sprintf("127.0.0.1:%d", port)
	check(os.MkdirAll(dir, 0o755))
	args := map[string][]string{
		"versitygw": slices.Concat([]string{"--access", accessKey, "--secret", secretKey, "--port", address, "--quiet", "posix"}, options, []string{dir}),
		"minio":     {"server", "--quiet", "--address", address, dir},
	}[kind]
	cmd := exec.CommandContext(ctx, "integration/peers/"+kind, args...)
	cmd.Env = append(os.Environ(), "MINIO_ROOT_USER="+accessKey, "MINIO_ROOT_PASSWORD="+secretKey)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(cmd.Start())
	client := must(minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(accessKey, secretKey, ""), Region: "us-east-1"}))
	check(testkit.Poll{For: 15 * time.Minute}.Until(func() error { // the first start builds it
		if ctx.Err() != nil {
			return testkit.Final(ctx.Err())
		}
		if _, err := client.ListBuckets(ctx); err != nil {
			return fmt.Errorf("%s does not answer: %w", kind, err)
		}
		return nil
	}))
	return &s3Server{client, "http://" + address, dir}
}

// fill writes objects with random content.
func (s *s3Server) fill(ctx context.Context, bucket string, from, to, step int, size int64) {
	pool, ctx := errgroup.WithContext(ctx)
	pool.SetLimit(16)
	for i := from; i < to; i += step {
		pool.Go(func() error {
			body := make([]byte, size)
			_, _ = rand.Read(body)
			_, err := s.PutObject(ctx, bucket, fmt.Sprintf("%02x/%07d", i%256, i), bytes.NewReader(body), size, minio.PutObjectOptions{PartSize: 16 << 20})
			return err
		})
	}
	check(pool.Wait())
}

// drop deletes a bucket with its objects.
func (s *s3Server) drop(ctx context.Context, bucket string) {
	for e := range s.RemoveObjects(ctx, bucket, s.ListObjects(ctx, bucket, minio.ListObjectsOptions{Recursive: true}), minio.RemoveObjectsOptions{}) {
		check(e.Err)
	}
	check(s.RemoveBucket(ctx, bucket))
}

// copyCost is the cost of one copy.
type copyCost struct {
	wall, cpu float64 // seconds
	memory    float64 // MiB, at most
}

// copiers are the programs that are compared. Each runs as one process.
var copiers = map[string]func(ctx context.Context, source, target *s3Server, from, to, credentials string) *exec.Cmd{
	"rclone": func(ctx context.Context, source, target *s3Server, from, to, _ string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, "rclone", "sync", "--transfers", "16", "--checkers", "16", "--checksum", "--config", "", "source:"+from, "target:"+to)
		cmd.Env = []string{"HOME=/nonexistent"} // rclone 1.60 does not start if AWS_CA_BUNDLE is set
		for name, s := range map[string]*s3Server{"SOURCE": source, "TARGET": target} {
			for key, value := range map[string]string{"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": s.url, "ACCESS_KEY_ID": accessKey, "SECRET_ACCESS_KEY": secretKey, "REGION": "us-east-1"} {
				cmd.Env = append(cmd.Env, "RCLONE_CONFIG_"+name+"_"+key+"="+value)
			}
		}
		return cmd
	},
	"pharos": func(ctx context.Context, source, target *s3Server, from, to, credentials string) *exec.Cmd {
		return exec.CommandContext(ctx, "/proc/self/exe", "replicate-once", source.url, from, target.url, to, credentials)
	},
}

// replicateOnce runs a replicator until its dataset is complete.
func replicateOnce(ctx context.Context) error {
	place := func(name, url, bucket string) replication.Location {
		if bucket == "" {
			return replication.Location{Name: name, Dir: url}
		}
		return replication.Location{Name: name, S3: store.S3{Endpoint: url, Bucket: bucket, CredentialsFile: flag.Arg(5)}}
	}
	d := replication.Dataset{
		Name: "all", Source: place("source", flag.Arg(1), flag.Arg(2)), Targets: []replication.Location{place("target", flag.Arg(3), flag.Arg(4))},
		Incremental: replication.Every(10 * time.Millisecond), Deletes: true, MaxChange: 1, Trash: time.Hour,
	}
	_, key, _ := ed25519.GenerateKey(nil) // it never fails
	r := replication.New(replication.Config{Node: "bench", Active: true, Datasets: []replication.Dataset{d}}, replication.Cluster{Key: key}, slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error)
	start := time.Now()
	go func() { done <- r.Run(ctx) }()
	for {
		for _, s := range r.Status() {
			if s.CompleteTo.After(start) {
				stop()
				return <-done
			}
			if s.Condition == replication.Failing {
				return errors.New(s.Reason)
			}
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func runCopier(cmd *exec.Cmd) copyCost {
	// Linux counts the memory peak of this process as that of the new one, until that executes its program.
	debug.FreeOSMemory()
	check(os.WriteFile("/proc/self/clear_refs", []byte("5"), 0))
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	start := time.Now()
	if err := cmd.Run(); err != nil {
		check(fmt.Errorf("%s: %w\n%s", cmd.Args[0], err, lastLines(out.Bytes(), 5)))
	}
	usage := cmd.ProcessState.SysUsage().(*syscall.Rusage)
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return copyCost{time.Since(start).Seconds(), cpu.Seconds(), float64(usage.Maxrss) / 1024}
}

// benchReplication copies from one server to another with Pharos and rclone: everything, nothing, and 1 % of many objects.
func benchReplication(ctx context.Context, o options) {
	dir := must(os.MkdirTemp(o.dir, "pharos-bench-"))
	defer func() { _ = os.RemoveAll(dir) }()
	keys := filepath.Join(dir, "credentials")
	check(os.WriteFile(keys, []byte(accessKey+" "+secretKey), 0o600))
	for _, kind := range []string{"versitygw", "minio"} {
		if !o.peer(kind) {
			continue
		}
		source := startS3(ctx, kind, filepath.Join(dir, kind+"-source"))
		target := startS3(ctx, kind, filepath.Join(dir, kind+"-target"))
		fmt.Printf("%s, %d objects of %d bytes; medians of %d rounds\n", kind, o.objects, o.size, o.rounds)
		check(source.MakeBucket(ctx, "data", minio.MakeBucketOptions{}))
		if o.unchanged {
			compareUnchanged(ctx, o, source, target, keys)
			continue
		}
		source.fill(ctx, "data", 0, o.objects, 1, o.size)
		compareCopiers(ctx, o, source, target, keys)
	}
}

func compareCopiers(ctx context.Context, o options, source, target *s3Server, keys string) {
	costs := map[string][]copyCost{} // by work and copier
	names := []string{"pharos", "rclone"}
	works := []string{"copy all", "nothing changed"}
	if o.objects >= 100 { // large objects have no MD5, so rclone overlooks changes that leave their size
		works = append(works, "1 % changed")
	}
	for round := range o.rounds {
		slices.Reverse(names)
		for _, work := range works {
			if work == "1 % changed" {
				source.fill(ctx, "data", round, o.objects, 100, o.size)
			}
			for _, name := range names {
				bucket := fmt.Sprintf("%s-%d", name, round)
				if work == "copy all" {
					check(target.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}))
				}
				cost := runCopier(copiers[name](ctx, source, target, "data", bucket, keys))
				costs[work+name] = append(costs[work+name], cost)
			}
		}
		for _, name := range names {
			target.drop(ctx, fmt.Sprintf("%s-%d", name, round))
		}
	}
	for _, work := range works {
		printCosts(work, costs[work+"pharos"], costs[work+"rclone"])
	}
}

func printCosts(work string, pharos, rclone []copyCost) {
	p, r := medianCost(pharos), medianCost(rclone)
	fmt.Printf("%-16s pharos %s   rclone %s   %.2f times as fast, %.2f of the CPU time\n", work, p, r, r.wall/p.wall, p.cpu/r.cpu)
}

func (c copyCost) String() string {
	return fmt.Sprintf("%6.2f s, CPU %5.2f s, %3.0f MiB", c.wall, c.cpu, c.memory)
}

// medianCost returns the median of each cost.
func medianCost(all []copyCost) copyCost {
	of := func(value func(copyCost) float64) float64 {
		var values []float64
		for _, c := range all {
			values = append(values, value(c))
		}
		return median(values)
	}
	return copyCost{
		of(func(c copyCost) float64 { return c.wall }),
		of(func(c copyCost) float64 { return c.cpu }),
		of(func(c copyCost) float64 { return c.memory }),
	}
}
