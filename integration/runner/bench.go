package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/integration/tier"
)

// comparisons are the arguments of integration/bench for the figures in docs/measurements.md.
var comparisons = []string{
	"dns",
	"-seconds 20 flood",
	"-rounds 11 -seconds 1 rate-limit",
	"zones",
	"-dir /dev/shm replication", // in memory, so that no disk limits the servers
	"-dir /dev/shm -objects 16 -size 67108864 replication",
	"-objects 1 -size 2147483648 replication",
	"-dir /dev/shm -objects 100000 -unchanged replication",
	"-objects 100000 -size 100 files",
	"-objects 1000000 -size 100 files",
	"-rounds 3 folders", // needs 9 GB
	"-rounds 3 -size 1073741824 recovery",
	"-rounds 1 -objects 1000000 -size 100 beside", // needs 5 GB
	"-rounds 5 -size 536870912 as-of",
	"-rounds 3 -tree /usr/share,/usr/bin recovery",
	"-rounds 3 -size 1073741824 restore", // needs 6 GB
	"-size 5000000000 wal",               // needs 16 GB
	"-objects 1000000 -size 100 sizes",
	"-objects 1 -size 20000000000 sizes", // needs 60 GB
	"-rounds 9 -seconds 5 viewers",
	"-rounds 3 -seconds 20 databases",
}

// programs returns the benchmarks that are no tests: their commands by their names.
func programs() (names []string, commands map[string][]string) {
	names = []string{"probe BenchmarkTargets", "integration/lab accuracy"}
	commands = map[string][]string{
		names[0]: strings.Fields("go test -run ^$ -bench Targets -benchtime 1x ./probe"),
		names[1]: strings.Fields("go run ./integration/lab -accuracy"),
	}
	for _, text := range comparisons {
		args := strings.Fields(text)
		last := len(args) - 1
		name := strings.Join(slices.Concat([]string{"integration/bench", args[last]}, args[:last]), " ")
		names, commands[name] = append(names, name), append([]string{"go", "run", "./integration/bench"}, args...)
	}
	return names, commands
}

// bench runs the selected benchmarks one after the other, and prints their figures. Without a
// selection it lists them, because all together take many hours.
func (r *runner) bench(ctx context.Context) error {
	tests, err := r.list(ctx, tier.Benchmarking)
	if err != nil {
		return err
	}
	names, commands := programs()
	names = slices.DeleteFunc(names, func(name string) bool { return !r.only.MatchString(name) })
	if len(tests)+len(names) == 0 {
		return r.nothingSelected()
	}
	if r.only.String() == "" {
		for _, m := range tests {
			names = append(names, m.name())
		}
		fmt.Printf("%s\n\nSelect benchmarks with make bench ONLY=PATTERN, or all with ONLY=.\n", strings.Join(names, "\n"))
		return nil
	}
	var errs []error
	for _, name := range names {
		fmt.Println("===", name)
		if strings.Contains(name, " replication") {
			errs = append(errs, r.fetch(ctx, "minio"))
		}
		errs = append(errs, command(ctx, append([]string{r.peer("debian")}, commands[name]...)...).Run())
	}
	for _, m := range tests {
		first := len(r.finished) // no other job is running
		errs = append(errs, r.passInRoot(ctx, batch{tier: tier.Benchmarking, tests: []marked{m}, parallel: 1}))
		for _, result := range r.finished[first:] {
			if result.verdict == passed {
				fmt.Print(result.output.String())
			}
		}
	}
	return errors.Join(errs...)
}

// fetch installs a peer that Debian lacks in the cache. The root has no network for that.
func (r *runner) fetch(ctx context.Context, peer string) error {
	r.building.Lock()
	defer r.building.Unlock()
	cmd := command(ctx, r.peer(peer), "--which")
	cmd.Stdout = nil
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("install %s: %w", peer, err)
	}
	return nil
}
