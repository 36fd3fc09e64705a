package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// scenario is the unit of soak: one process, and one line in the history for each run.
type scenario struct {
	name string
	build
	tests   string        // the pattern for -test.run
	tier    tier.Name     // whose form of the tests runs
	usual   time.Duration // as declared, until scenarios replaces it by the recorded one
	limit   time.Duration
	seeded  bool
	alone   bool
	flags   []string
	wrapper []string // a command that starts the program in the root
	peer    string   // a script of integration/peers that must be fetched first, or ""
	env     []string
}

// variants run tests of other tiers with another peer, or with the race detector.
func variants(tests []marked) (all []scenario) {
	add := func(title string, s scenario, minutes time.Duration, pkg, pattern string) {
		s.name, s.pkg, s.tests, s.usual, s.tier = pkg+" with "+title, pkg, pattern, minutes*time.Minute, cmp.Or(s.tier, tier.SystemTesting)
		var others []string // they would skip themselves, which counts as a failure
		for _, m := range tests {
			if m.pkg == pkg && !slices.Contains(m.Tiers, s.tier) {
				others = append(others, m.test)
			}
		}
		s.flags = []string{"-test.skip=" + anyOf(others)}
		all = append(all, s)
	}
	minio := scenario{peer: "minio", env: []string{"PHAROS_S3=minio"}}
	add("MinIO", minio, 1, "store", "S3$")
	add("MinIO", minio, 1, "internal/doctor", "LifecycleRules")
	add("MinIO", minio, 1, "replication", "BadSource|LifecycleRules")
	add("MinIO", minio, 1, "replication/objects", "Large|DamagedCopies|DifficultKeys")
	add("MinIO", minio, 3, "integration/replication", ".")

	seaweedFS := scenario{peer: "seaweedfs", env: []string{"PHAROS_S3=seaweedfs"}}
	add("SeaweedFS", seaweedFS, 1, "store", "^TestS3(Errors)?$")
	add("SeaweedFS", seaweedFS, 1, "internal/doctor", "^TestSourceThatHidesFolders$")
	add("SeaweedFS", seaweedFS, 2, "replication/objects", "^Test(Run|CompareAndRestore|FolderOrder|Metadata|MetadataAcrossAMove|BitRotWithoutMD5|DifficultKeys|CopiesStayAfterManyDeletes|ObjectThatBecameAFolderIsDeleted|HeadersAreCopiedAsTheyAre)$")
	add("SeaweedFS", seaweedFS, 2, "integration/backup", "^TestOnlyTheStoreIsLeft$")

	newest := scenario{peer: "postgresql", wrapper: []string{"integration/peers/postgresql"}}
	const postgreSQL = "PostgreSQL|Tablespaces|PointInTime/postgresql"
	add("the newest PostgreSQL", newest, 2, "integration/backup", postgreSQL)
	newest.tier = tier.Soaking
	add("the newest PostgreSQL, long forms", newest, 4, "integration/backup", postgreSQL)

	libvirt := scenario{env: []string{"PHAROS_LIBVIRT=system"}}
	add("libvirtd as root", libvirt, 3, "integration/machines", "TestBackupOf|TestSwitchoverOf|TestDrillOf")
	libvirt.tier = tier.Soaking
	add("libvirtd as root, UEFI", libvirt, 2, "integration/machines", "UEFI")

	raced := map[string][]string{}
	for _, m := range inTier(tests, tier.SystemTesting) {
		if hasRaces(m.pkg) {
			raced[m.pkg] = append(raced[m.pkg], m.test)
		}
	}
	for _, pkg := range slices.Sorted(maps.Keys(raced)) {
		add("real peers and the race detector", scenario{race: true}, 1, pkg, anyOf(raced[pkg]))
	}
	return all
}

// scenarios returns the selected scenarios: marked tests, variants and fuzzers.
func (r *runner) scenarios(ctx context.Context) ([]scenario, error) {
	sources, err := readSources(r.top)
	if err != nil {
		return nil, err
	}
	tests, err := r.listPackages(ctx, sources, append(r.selectedPackages(sources), r.variedPackages(sources)...))
	if err != nil {
		return nil, err
	}
	all := variants(tests)
	for _, m := range inTier(tests, tier.Soaking) {
		s := scenario{name: m.name(), pkg: m.pkg, tests: exactly(m.test), tier: tier.Soaking}
		s.usual, s.seeded, s.alone, s.peer = m.Duration, m.Seeded, m.Alone, m.Peer
		all = append(all, s)
	}
	for i, s := range all {
		all[i].usual = r.history.planned(s.name, s.usual)
		all[i].limit = r.history.limit(s.name, s.usual)
	}
	for _, pkg := range slices.Sorted(maps.Keys(sources)) {
		for _, name := range sources[pkg].fuzzers {
			all = append(all, fuzzer(pkg, name, fuzzTime))
		}
	}
	if all = slices.DeleteFunc(all, func(s scenario) bool { return !r.only.MatchString(s.name) }); len(all) == 0 {
		return nil, r.nothingSelected()
	}
	return all, nil
}

// variedPackages returns the packages that may have a selected variant.
func (r *runner) variedPackages(sources map[string]source) (packages []string) {
	var assumed []marked // only the listing can tell which packages have system tests
	for pkg := range sources {
		assumed = append(assumed, marked{pkg: pkg, Tiers: []tier.Name{tier.SystemTesting}})
	}
	for _, s := range variants(assumed) {
		if r.only.MatchString(s.name) {
			packages = append(packages, s.pkg)
		}
	}
	return packages
}

// fuzzTime is the time of each fuzzer.
const fuzzTime = 20 * time.Second

// fuzzer returns the scenario that runs a fuzzer for a time.
func fuzzer(pkg, name string, length time.Duration) scenario {
	return scenario{
		name: pkg + " " + name, pkg: pkg, fuzz: true, tests: "^$", tier: tier.Soaking,
		usual: length, limit: timeLimit(length),
		// An interrupt ends it cleanly. With -test.fuzztime, go test may report its own deadline as a finding.
		wrapper: []string{"timeout", "--foreground", "--preserve-status", "--signal=INT", "--kill-after=2m", fmt.Sprint(length.Seconds())},
		flags:   []string{"-test.fuzz=" + exactly(name), "-test.fuzzminimizetime=10x", "-test.parallel=1", "-test.fuzzcachedir=" + filepath.Join(cache(), "fuzz", pkg)},
	}
}

// cores returns the share of the processors to reserve for a scenario. It covers its peaks, not only its mean.
func (s scenario) cores() float64 {
	switch {
	case s.pkg == "integration/shop":
		return 1.6
	case strings.Contains(s.name, "Pair/"): // two at a time have starved each other into false failovers
		return 1.6
	case s.pkg == "integration/machines", s.pkg == simulation, !strings.HasPrefix(s.pkg, "integration"):
		return 1
	case s.pkg == "integration/bgp": // these mostly wait
		return 0.2
	}
	return 0.6
}

// job returns the job that runs a scenario with a seed.
func (r *runner) job(ctx context.Context, s scenario, seed int) (job, error) {
	if s.peer != "" {
		if err := r.fetch(ctx, s.peer); err != nil {
			return job{}, err
		}
	}
	program, err := r.compile(ctx, s.build)
	name := s.name
	if s.seeded {
		name += fmt.Sprint(" seed ", seed)
	}
	flags := []string{"-test.run=" + s.tests, "-test.parallel=2", fmt.Sprint("-test.timeout=", s.limit)}
	return job{
		name: name, log: name + time.Now().UTC().Format(" 20060102T150405"), tier: s.tier, seed: seed,
		env:     append([]string{"PHAROS=" + filepath.Join(r.top, coveredProgram)}, s.env...),
		command: testCommand(append([]string{r.peer("debian")}, s.wrapper...), s.pkg, program, slices.Concat(flags, s.flags, r.keepArtifacts())...),
	}, err
}
