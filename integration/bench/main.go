// Command bench measures Pharos beside its peers, on one machine in one run:
// CPU a DNS query, load times, memory. Figures that matter are ratios; the
// absolute ones depend on the machine. docs/measurements.md keeps the results.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

const usage = `usage: bench [flags] dns|rate-limit|flood|zones|reload|replication|files|folders|recovery|sizes|beside|as-of|restore|wal|viewers|databases

  dns     server CPU a query and p99 latency of knotd, nsd, gdnsd and pharos
  rate-limit  CPU a query below the rate limit, beside pharos without it and knotd with mod-rrl (as root)
  flood   answers to 50,000 queries/s from one network, to a resolver there and to another client (as root)
  zones   load time, memory and the answer times beside a reload
  reload  the answer times beside a reload alone
  replication  time, CPU and memory of copies beside rclone, on two servers of versitygw and of MinIO
  files   the same of copies from one directory to another, with all files in one folder
  folders  time of a copy to the folder of another node over 40 ms, beside rsync over SSH (as root)
  recovery  time, CPU and memory of backups and restores of an image beside restic, on versitygw
  sizes   the same of a folder with many files, or with -objects 1 of a large image; one program after the other
  beside  lost queries and p99 of a node during the backup of one folder by a second node (as root)
  as-of   time of a restore after an attack, beside kopia with PointInTime and a normal restore
  restore  time from pharos failover to the first write of a restored PostgreSQL, beside pgBackRest and a drill (as root)
  wal     RPO at 50 MB/s of WAL over 40 ms, and its restore beside pgBackRest (as root)
  viewers  CPU and answer times of a node with 1,000 services, without and with 50 viewers of its dashboard (as root)
  databases  CPU and memory of a node without databases and with ten (as root)
`

// options of a run.
type options struct {
	rounds    int
	seconds   int
	pharos    string
	before    string
	only      map[string]bool
	cpus      [2]string // server's, load's
	records   int
	zones     int
	trace     bool
	objects   int
	unchanged bool
	size      int64
	large     int64
	dir       string
	tree      string
}

// peer reports whether a server takes part in this run.
func (o options) peer(name string) bool { return len(o.only) == 0 || o.only[name] }

func parseOptions() (o options) {
	flag.IntVar(&o.rounds, "rounds", 5, "rounds; figures are medians over them")
	flag.IntVar(&o.seconds, "seconds", 4, "seconds of load a round, server and workload")
	flag.StringVar(&o.pharos, "pharos", "bin/pharos", "the binary to measure")
	flag.StringVar(&o.before, "before", "", "rate-limit: another binary of pharos to compare with")
	flag.StringVar(&o.cpus[0], "server-cpu", "0", "the core that the servers are pinned to")
	flag.StringVar(&o.cpus[1], "load-cpu", "1", "the core that the load is pinned to")
	flag.IntVar(&o.records, "records", 1_000_000, "zones: records of the large zone")
	flag.IntVar(&o.zones, "zones", 10_000, "zones: number of small zones")
	flag.BoolVar(&o.trace, "trace", false, "zones, reload: tell from a trace of the scheduler (perf, root) what of the worst answer was spent behind other programs")
	flag.IntVar(&o.objects, "objects", 20_000, "replication, files, folders, sizes, beside: number of objects")
	flag.Int64Var(&o.size, "size", 10_000, "replication, files, folders, sizes, beside: bytes of an object; recovery: of the image; restore: of the database; wal: of the log")
	flag.Int64Var(&o.large, "large", 1<<30, "folders: bytes of the large file")
	flag.BoolVar(&o.unchanged, "unchanged", false, "replication: only compare unchanged objects, most of which are hard links")
	flag.StringVar(&o.dir, "dir", "", "replication, files, recovery, beside: folder for the data (default: that of temporary files)")
	flag.StringVar(&o.tree, "tree", "", "recovery: a copy of these folders instead of an image, comma-separated")
	only := flag.String("only", "", "take only these servers, comma-separated")
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage); flag.PrintDefaults() }
	flag.Parse()
	if *only != "" {
		o.only = map[string]bool{}
		for _, name := range strings.Split(*only, ",") {
			o.only[name] = true
		}
	}
	return o
}

func main() {
	o := parseOptions()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	defer func() {
		switch e := recover().(type) {
		case nil:
		case failure:
			fmt.Fprintln(os.Stderr, "bench:", e.error)
			os.Exit(1)
		default:
			panic(e)
		}
	}()
	switch flag.Arg(0) {
	case "dns":
		benchDNS(ctx, o)
	case "rate-limit":
		benchRateLimit(ctx, o)
	case "flood":
		benchFlood(ctx, o)
	case "zones":
		benchZones(ctx, o)
	case "reload":
		benchReload(ctx, o)
	case "replication":
		benchReplication(ctx, o)
	case "files":
		benchFiles(ctx, o)
	case "folders":
		benchFolders(ctx, o)
	case "emulate": // a process of benchFolders
		check(emulate(ctx))
	case "recovery":
		benchRecovery(ctx, o)
	case "beside":
		benchBeside(ctx, o)
	case "as-of":
		benchAsOf(ctx, o)
	case "as-of-once": // a process of benchAsOf
		asOfOnce(ctx)
	case "restore":
		benchRestore(ctx, o)
	case "wal":
		benchWAL(ctx, o)
	case "sizes":
		benchSizes(ctx, o)
	case "viewers":
		benchViewers(ctx, o)
	case "databases":
		benchDatabases(ctx, o)
	case "recover-once": // a process of benchRecovery
		check(recoverOnce(ctx))
	case "replicate-once": // a process of benchReplication
		check(replicateOnce(ctx))
	default:
		flag.Usage()
		os.Exit(2)
	}
}

// failure ends the benchmark, after all deferred calls.
type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
