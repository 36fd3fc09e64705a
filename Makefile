# make run    builds and starts the demo        make test   all set-up, then every test
# See CONTRIBUTING.md for the rest.

GO       ?= go
VERSION  ?= $(shell git describe --always --dirty 2>/dev/null || echo unknown)
FUZZTIME ?= 20000x
KILLS    ?= 200
RELOADS  ?= 500
SCHEDULES ?= 200000
ENGINE   ?= postgresql
VULNDB   ?= https://vuln.go.dev
LDFLAGS  := -s -w -X main.version=$(VERSION)
PEERS    := integration/peers

# Tests are linked in half the time without debug information and, but for the race detector, without C.
RACE     := $(GO) test -ldflags=-w -race
TEST     := CGO_ENABLED=0 $(GO) test -ldflags=-w

.PHONY: run build screenshots soak-demo packages test-packages shop shop-program soak-shop soak-monitoring bench-shop bench-shop-restores quick test setup lint audit unit unit-race unit-race-short unit-plain integration integration-busy integration-waiting sim fuzz lab lab-accuracy bench-dns bench-rate-limit bench-zones bench-dashboard bench-compare bench-databases bench-plans bench-probe bench-failover soak soak-crash soak-reload soak-stories soak-failover soak-scale soak-sim soak-model soak-bgp soak-dashboard bench-replication bench-folders bench-recovery bench-restore soak-replication soak-plans soak-promotion soak-recovery soak-postgresql soak-alertmanager soak-cloud soak-machines bench-machines soak-dnssec bench-dnssec clean

run: build
	./bin/pharos demo

build:
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/pharos ./cmd/pharos

# Packages, lists of components and checksums in dist/. The version comes from the git tag.
packages:
	GO='$(GO)' deploy/package/build

# Builds the packages again elsewhere, lints them, and installs, upgrades and removes them in a fresh Debian. As root.
test-packages: packages
	$(PEERS)/install --lab $(PEERS)/packages-dist.txt
	$(TEST) -tags packages -count=1 -timeout 30m ./integration/packages

shop-program:
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w' -o bin/shop ./examples/shop/app

setup:
	$(PEERS)/install --lab $(PEERS)/packages.txt $(PEERS)/packages-lab.txt
	$(PEERS)/versitygw --version
	$(PEERS)/guest

# The simulation uses the core that the last unit tests leave free.
test: setup build lint
	@$(MAKE) $(BOTH) unit-race unit-plain unit-race-short sim
	@$(MAKE) --no-print-directory integration
	@echo "all passed"

# The fast tests of all packages, for between edits: without the race detector, and without tests that
# take seconds and skip themselves with -short. Many tests wait, so four packages run at a time. make test runs everything.
quick:
	$(GO) vet ./...
	$(TEST) -short -p 4 -parallel 6 $$($(GO) list ./... | grep -v /integration) ./integration/simulation

lint:
	$(GO) vet ./...
	$(GO) vet -tags simulation ./cluster ./integration/simulation
	$(GO) vet -tags soak,packages ./integration/...
	$(GO) vet -tags skew ./internal/node ./cmd/pharos
	$(GO) tool staticcheck ./...
	@out=$$($(GO) tool gofumpt -l .); test -z "$$out" || { echo "not formatted (go tool gofumpt -w .):"; echo "$$out"; exit 1; }
	$(GO) mod verify >/dev/null

# Known vulnerabilities that the program can reach. It is no part of make test: it needs the network, and can fail without a
# change of the code. -version prints the date of the database only if it can be read.
VULNCHECK := CGO_ENABLED=0 $(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -db $(VULNDB)
audit:
	@$(VULNCHECK) -version | grep 'DB updated' || { \
	  echo "Nothing was checked: govulncheck can't be downloaded, or can't reach its database $(VULNDB)." >&2; \
	  echo "Run make audit on a host with Internet access, or name a copy of the database: make audit VULNDB=file:///srv/vulndb" >&2; exit 1; }
	$(VULNCHECK) ./cmd/pharos

# Runs two targets at a time, each to its end.
BOTH := --no-print-directory --jobs=2 --keep-going

# The race detector runs only where tests share memory between goroutines. It leaves out the packages in NO_RACE, the long
# tests of those in SHORT_RACE, and files with the tag !race, which are in SOME_RACE. The nodes of cmd/pharos are those of
# internal/node.
NO_RACE    := ./cmd/pharos ./policy/... ./internal/config ./internal/engine ./internal/report ./internal/summary
SHORT_RACE := ./cluster ./recovery ./plan
SOME_RACE  := ./replication ./probe/link ./promotion
unit:
	@$(MAKE) $(BOTH) unit-race unit-plain unit-race-short

# The slowest packages come first.
unit-race:
	$(RACE) -p 4 -parallel 6 -timeout 10m ./probe ./internal/node ./replication ./store \
	  $$($(GO) list ./... | grep -v /integration | grep -vxF "$$($(GO) list $(NO_RACE) $(SHORT_RACE))")

unit-race-short:
	$(RACE) -timeout 10m -short ./cluster
	$(RACE) -timeout 10m -run 'TestBlockDevice|Private|Vanish|Space|WhileItIsRead|Output|Prefix' ./recovery
	$(RACE) -timeout 10m -short -run 'Schedules|Owner' ./plan

# make soak-sim has more random meshes. The tests that count allocations need a program without the race detector.
unit-plain:
	$(TEST) -p 3 -parallel 6 -timeout 10m -skip 'TestMeshProperties|TestTour$$' $(SHORT_RACE) $(NO_RACE) $(SOME_RACE)
	$(TEST) -timeout 10m -run TestMeshProperties ./policy/decide -rapid.checks=20
	$(TEST) -timeout 10m -run Alloc ./dnsserver

# The tests of databases run alone: beside others, their servers wait so long for a processor that locks expire. So does
# the shop, whose judge must not see the load of other tests, the emulated guests, the README's tour, and the 1,200 health
# checks a second of TestThousandOnNode. The packages in BUSY keep the processors busy, and run one after the other.
# All others mostly wait, and run beside them.
ALONE := ./integration/databases ./integration/shop/... ./integration/machines
BUSY  := ./integration/recovery ./integration/dashboard
integration: build
	$(TEST) -p 1 -parallel 3 -timeout 15m -count=1 $(ALONE)
	$(TEST) -timeout 5m -count=1 -run 'TestTour$$' ./cmd/pharos
	$(TEST) -timeout 5m -count=1 -run TestThousandOnNode ./integration/bgp
	@$(MAKE) $(BOTH) integration-busy integration-waiting

integration-busy:
	$(TEST) -p 1 -parallel 4 -timeout 15m -count=1 $(BUSY)

# The slowest packages come first. The stories have the tightest limits, so they wait until the restores of BUSY are over.
WAITING := ./integration/faults ./integration ./integration/replication ./integration/bgp ./integration/lab/lab ./integration/stories
integration-waiting:
	$(TEST) -p 2 -parallel 6 -timeout 15m -count=1 -skip TestThousandOnNode $(WAITING) \
	  $$($(GO) list ./integration/... | grep -vxF "$$($(GO) list $(ALONE) $(BUSY) $(WAITING))")

# Random schedules of cuts, crashes and orders on the real deciding and the real exchange, with quick stand-ins for
# signatures; with real ones a few are among the tests of integration. The Raft group of the voters has schedules of its own.
sim:
	$(TEST) -tags simulation -timeout 10m -count=1 -v -run Schedules ./integration/simulation
	PHAROS_SCHEDULES=$${PHAROS_SCHEDULES:-20} $(TEST) -timeout 10m -count=1 -run Schedules ./promotion/register

# Each fuzzer for FUZZTIME. make test plays the committed inputs only: a search for new ones can fail without a change of
# the code. A number of runs, not a time: with a time, go test may report its own deadline as a finding. Without a limit,
# each interesting input is shortened for up to a minute. For longer: make fuzz FUZZTIME=10m
fuzz:
	@grep -rHo '^func Fuzz[A-Za-z]*' --include='*_test.go' . | sed 's|/[^/]*:func||' | while read -r pkg f; do \
	  echo "fuzz $$pkg $$f"; \
	  $(TEST) -run '^$$' -fuzz "^$$f\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x $$pkg || exit 1; \
	done

# Three sites on this machine, with core routers, that take orders. As root.
lab: build
	$(PEERS)/install --lab $(PEERS)/packages-lab.txt
	$(GO) run ./integration/lab

# examples/shop on this machine, with a customer and a prompt (docs/shop.md). As root.
shop: setup build
	CGO_ENABLED=0 $(GO) run ./integration/shop -engine $(ENGINE)

# How exactly the emulator of the lab's lines holds 2 ms.
lab-accuracy: build
	$(GO) run ./integration/lab -accuracy

bench-setup: build
	$(PEERS)/install $(PEERS)/packages.txt $(PEERS)/packages-bench.txt

# CPU a query beside knotd, nsd and gdnsd.
bench-dns: bench-setup
	$(GO) run ./integration/bench dns

# A flood from one network; then CPU a query below the rate limit, beside knotd with mod-rrl. As root.
# BEFORE=FILE adds another binary of pharos to the comparison.
bench-rate-limit: setup build
	$(GO) run ./integration/bench -seconds 20 flood
	$(GO) run ./integration/bench -rounds 11 -seconds 1 -before '$(BEFORE)' rate-limit

# Load time, memory and the answer times beside a reload.
bench-zones: bench-setup
	$(GO) run ./integration/bench zones

# Copies between two servers of versitygw, and of MinIO, beside rclone; then copies of 100,000 and of a million files in one
# folder. The first run builds MinIO, which takes minutes.
bench-replication: bench-setup
	$(PEERS)/minio --version
	$(GO) run ./integration/bench replication
	$(GO) run ./integration/bench -objects 16 -size 67108864 replication
	$(GO) run ./integration/bench -objects 1 -size 2147483648 replication
	$(GO) run ./integration/bench -objects 100000 -unchanged replication
	$(GO) run ./integration/bench -objects 100000 -size 100 files
	$(GO) run ./integration/bench -objects 1000000 -size 100 files

# 20,000 files of 10 KB and one of 1 GiB to the folder of another node over 40 ms, beside rsync over SSH. As root; needs 9 GB.
bench-folders: bench-setup
	$(GO) run ./integration/bench -rounds 3 folders

# Backups and restores of an image of 1 GiB, and of a copy of /usr and /etc, beside restic. As root; needs four times their space.
bench-recovery: bench-setup
	$(GO) run ./integration/bench -rounds 3 -size 1073741824 recovery
	$(GO) run ./integration/bench -rounds 5 -size 536870912 as-of
	$(GO) run ./integration/bench -rounds 1 -tree /usr,/etc recovery

# From pharos failover to the first write of PostgreSQL with 1 GiB and 256 MiB of WAL, beside pgBackRest and a drill. As root;
# needs 6 GB and five minutes. RESTORE_SIZE sets the bytes of the database.
RESTORE_SIZE ?= 1073741824
bench-restore: bench-setup
	$(GO) run ./integration/bench -rounds 3 -size $(RESTORE_SIZE) restore

# The dashboard with 1,000 services and 50 viewers: processor time, and the time of DNS answers.
bench-dashboard: build
	$(GO) run ./integration/bench -rounds 9 -seconds 5 viewers

# Processor time and memory of a node that measures the lag of ten databases.
bench-databases: build
	$(GO) run ./integration/bench -rounds 3 -seconds 20 databases

bench-probe:
	$(TEST) -run '^$$' -bench Targets -benchtime 1x ./probe

# kill -9 at random moments while orders are given, of one node and of the nodes of a cluster; make test does 5
# rounds. PHAROS_SEED=N repeats a run's moments.
soak-crash: build
	PHAROS_KILLS=$(KILLS) $(TEST) -run TestKilled -count=1 -timeout 0 -v ./integration
	PHAROS_KILLS=$(KILLS) $(TEST) -run TestNodesKilled -count=1 -timeout 0 -v ./integration/faults

# What RELOADS reloads of one node leave behind; make test does 20.
soak-reload: build
	PHAROS_RELOADS=$(RELOADS) $(TEST) -run TestReloads -count=1 -timeout 0 -v ./integration

# Replication while nodes and servers are killed, links are cut, owners are suspended and sources destroyed: an hour. With
# versitygw, then with MinIO. The first run builds both, which takes minutes. Then SeaweedFS, which needs micromamba.
soak-replication: build
	for s3 in versitygw minio; do \
	  PHAROS_SOAK=1 PHAROS_S3=$$s3 PHAROS_CRASHES=90 PHAROS_SUSPENSIONS=20 PHAROS_LOSSES=50 PHAROS_LOSS_SECONDS=10 PHAROS_LINE_SECONDS=20 \
	    $(TEST) -parallel 1 -count=1 -timeout 0 -v ./integration/replication || exit 1; \
	done
	$(TEST) -tags soak -run TestIdleDataset -count=1 -timeout 0 -v ./integration/replication
	PHAROS_SCHEDULES=500 $(TEST) -run TestRandomMoves -count=1 -timeout 0 ./replication
	PHAROS_S3=minio $(TEST) -run 'S3$$|Large|DamagedCopies|DifficultKeys|BadSource' -count=1 -timeout 0 ./store ./replication
	PHAROS_S3=seaweedfs $(TEST) -run '^Test(S3|S3Errors|Run|CompareAndRestore|FolderOrder|Metadata|BitRotWithoutMD5|DifficultKeys)$$' -count=1 -timeout 0 ./store ./replication
	PHAROS_S3=seaweedfs $(TEST) -run TestOnlyTheStoreIsLeft -count=1 -timeout 0 ./integration/recovery

# All scenarios of plans with both engines; make test has most of them with one. The owner of a run is killed, frozen and cut
# off, before and after each change: half an hour. make test does one of the 48 kinds. Then all faults before the promotion,
# ten switchovers and failbacks, and ten losses of both cities. Before all that, 5,000 simulated nights: a quarter of an hour.
PLANS := PHAROS_SOAK=1 $(TEST) -count=1 -timeout 0 -v ./integration/databases
soak-plans: build
	PHAROS_SCHEDULES=5000 $(TEST) -count=1 -timeout 0 -run Schedules ./plan
	PHAROS_SEED=1 PHAROS_OWNER_FAULTS=48 $(PLANS) -parallel 2 -run 'Plan/owner'
	PHAROS_FAULTS=1 $(PLANS) -parallel 1 -run 'Plan/faults'
	PHAROS_RETURNS=4 $(PLANS) -parallel 1 -run 'Plan/return'
	PHAROS_SWITCHOVERS=10 PHAROS_LOSSES=10 $(PLANS) -parallel 1 -run 'Plan/(planned|loss)'
	$(PLANS) -parallel 2 -run 'Plan/(catch-up|member-down|mistakes|promoted|setups|delayed|alarms|passed-fence)'
	$(PLANS) -parallel 2 -run 'Test(PostgreSQL|MariaDB)Restore'
	$(PLANS) -parallel 2 -run 'TestCompare(PostgreSQL|MariaDB|InPlan)'
	$(PLANS) -tags soak -parallel 2 -run 'Test(PostgreSQL|MariaDB)Waiting'

# Automatic failover of databases with both engines, on a machine that does nothing else: each fault three times, a stale
# replica, 20 failures in a row while owners fail, and 20 minutes of packet loss. It takes an hour.
soak-promotion: setup bench-setup
	PHAROS_ROUNDS=3 PHAROS_FAILURES=20 PHAROS_LOSS_SECONDS=1200 $(PLANS) -parallel 1 -run 'Pair$$/'

# The longest gap between writes after each failure of a primary or its replica, beside Patroni with etcd: half an hour.
bench-failover: setup bench-setup
	PHAROS_ROUNDS=3 $(PLANS) -parallel 1 -run 'Pair$$/(site|primary|replica|dwdm)-'
	$(PLANS) -tags soak -parallel 1 -run Patroni

# pharos databases compare with a million rows under load: 20 runs with each engine, then beside pt-table-checksum. It takes
# five minutes. PHAROS_ROWS sets another size.
COMPARISONS ?= 20
bench-compare: bench-setup
	PHAROS_COMPARISONS=$(COMPARISONS) $(PLANS) -parallel 1 -run TestCompareMillion

# The time for which planned runs block writes, with both engines and a dataset that is a minute behind: four minutes, on a
# machine that does nothing else.
bench-plans: build
	PHAROS_BLOCKED=3 $(PLANS) -parallel 1 -run 'Plan/blocked'

# Recovery points while the owner, the database servers and the store fail: half an hour.
soak-recovery: build
	PHAROS_SOAK=1 $(TEST) -run TestDatabaseShrinksAndBackupsDisappear -count=1 -timeout 0 -v ./integration/recovery
	$(TEST) -tags soak -run TestLocksOutliveTheirPeriod -count=1 -timeout 0 -v ./integration/recovery
	PHAROS_SOAK=1 $(TEST) -run Attack -count=1 -timeout 0 -v ./replication ./integration/recovery
	PHAROS_KILLS=20 $(TEST) -run TestOwnerKilled -count=1 -timeout 0 -v ./recovery
	$(TEST) -tags soak -run TestRenewedCredentials -count=1 -timeout 0 -v ./integration/recovery
	$(TEST) -tags soak -run TestRestoredPostgreSQL -count=1 -v ./integration/recovery
	PHAROS_SOAK=1 $(TEST) -run 'TestMariaDB|TestPrepare|TestBranches|Drill' -count=1 -timeout 0 -v ./integration/recovery
	PHAROS_KILLS=20 PHAROS_RESTORES=20 $(TEST) -run TestPointInTime -count=1 -timeout 0 -v ./integration/recovery
	PHAROS_KILLS=20 PHAROS_OUTAGES=5 PHAROS_OUTAGE_SECONDS=60 $(TEST) -run TestOnlyTheStoreIsLeft -count=1 -timeout 0 -v ./integration/recovery

# The tests of PostgreSQL backups with the newest version of conda-forge. The user postgres must be able to read its programs.
soak-postgresql: build
	dir=$$(mktemp -d) && trap 'rm -rf $$dir' EXIT && chmod 755 $$dir && micromamba create -qy -p $$dir/env -c conda-forge postgresql && \
	  PHAROS_POSTGRESQL=$$dir/env/bin $(TEST) -tags soak -run 'PostgreSQL|Tablespaces|PointInTime/postgresql' -count=1 -v ./integration/recovery

# The demo with its database as another user than root: cut links, a restart, a failover and a failback. Three minutes, as root.
soak-demo:
	PHAROS_SOAK=1 $(TEST) -run TestDemoWithDatabase -count=1 -timeout 0 -v ./cmd/pharos

# Virtual machines while nodes, hypervisors and stores fail. Then with libvirtd as root, and QEMU as a user of its own.
MACHINES := $(TEST) -tags soak -parallel 1 -count=1 -timeout 0 -v ./integration/machines
soak-machines: setup build
	$(MACHINES) -run TestSoak
	PHAROS_LIBVIRT=system $(MACHINES) -run 'TestBackupOf|TestSwitchoverOf|TestDrillOf|UEFI'

# Backups and boots of virtual machines, beside virtnbdbackup: on a machine that does nothing else.
bench-machines: setup bench-setup
	$(MACHINES) -run TestBench

# Signed zones and secondaries with BIND, Knot, NSD and Unbound: long series of failovers, and the move from PowerDNS.
DNSSEC := PHAROS_SOAK=1 $(TEST) -tags soak -parallel 1 -count=1 -timeout 0 -v ./integration/dnssec
soak-dnssec: setup build
	$(PEERS)/install $(PEERS)/packages-soak.txt
	$(DNSSEC) -skip TestBench

# The costs of signing, and the delay of secondaries: on a machine that does nothing else.
bench-dnssec: setup bench-setup
	$(DNSSEC) -run TestBench

# The format for Alertmanager against the real program.
soak-alertmanager:
	$(PEERS)/install $(PEERS)/packages-soak.txt
	$(TEST) -tags soak -run RealAlertmanager -count=1 -v ./internal/alert

# All fixed nights of the shop with both engines, and 20 random ones from PHAROS_SEED (1) on: 70 minutes.
soak-shop: setup build
	PHAROS_ALL_NIGHTS=1 PHAROS_NIGHTS=20 $(TEST) -count=1 -timeout 0 -v ./integration/shop

# Prometheus scrapes the shop during planned work and failures, with the alert rules and the queries of the dashboard: 6 minutes.
soak-monitoring: setup build
	PHAROS_SOAK=1 $(TEST) -count=1 -timeout 0 -v -run TestPrometheus ./integration/shop

# A load balancer changes its addresses 50 times, and the resolver stops for 10 minutes; PowerDNS runs beside Pharos.
soak-cloud: setup build
	$(PEERS)/install $(PEERS)/packages-soak.txt
	$(TEST) -tags soak -count=1 -timeout 0 -v ./integration/cloud

# City-a loses power ten times with each engine, without an operator: a quarter of an hour, on a machine that does nothing else.
bench-shop: setup build
	PHAROS_LOSSES=10 $(TEST) -count=1 -timeout 0 -v -run TestPowerLosses ./integration/shop

# The nights with restores at full size. The first two need 20 GiB of memory, and run one after the other.
bench-shop-restores: setup build
	PHAROS_ALL_NIGHTS=1 PHAROS_MIB=1024 PHAROS_ORDERS=200 $(TEST) -count=1 -timeout 0 -v -run TestFixedNights/city-destroyed-postgresql ./integration/shop
	PHAROS_ALL_NIGHTS=1 PHAROS_MIB=1024 PHAROS_ORDERS=200 $(TEST) -count=1 -timeout 0 -v -run TestFixedNights/city-destroyed-mariadb ./integration/shop
	PHAROS_ALL_NIGHTS=1 PHAROS_ROUNDS=2 $(TEST) -count=1 -timeout 0 -v -run 'TestFixedNights/(ransomware|repair-)' ./integration/shop

# The long forms of the tests, one after the other: hours.
soak: fuzz soak-demo soak-crash soak-reload soak-stories soak-failover soak-scale soak-sim soak-model soak-replication soak-bgp soak-dashboard soak-plans soak-promotion soak-recovery soak-postgresql soak-shop soak-monitoring soak-alertmanager soak-cloud soak-machines soak-dnssec

# The stories of integration/stories, also those in long, with holds of a minute and losses of five.
# PHAROS_SEED=N repeats a run's losses.
soak-stories: build
	PHAROS_SOAK=1 $(TEST) -tags soak -parallel 4 -count=1 -timeout 0 -v -run Stories ./integration/stories

# How fast the nodes move, 50 runs, with the emulator's better mode: on a machine that does nothing else.
soak-failover: build
	PHAROS_SOAK=1 $(TEST) -count=1 -timeout 0 -v -run TestFailover ./integration/stories

# How soon many nodes in one process know of something, and what they cost; and how soon 1,000 services are moved in the lab:
# on a machine that does nothing else.
soak-scale: build
	PHAROS_SCALE=3,30,100,300 $(TEST) -run TestScale -count=1 -timeout 0 -v ./cluster
	PHAROS_RUNS=10 $(TEST) -tags soak -run Thousand -count=1 -timeout 0 -v ./integration/faults

# SCHEDULES random schedules of clusters and of voters from PHAROS_SEED (1) on, and random meshes of the decision alone.
soak-sim:
	PHAROS_SCHEDULES=$(SCHEDULES) $(TEST) -tags simulation -timeout 0 -count=1 -v -run Schedules ./integration/simulation
	PHAROS_SCHEDULES=$(SCHEDULES) $(TEST) -timeout 0 -count=1 -run Schedules ./promotion/register
	$(TEST) -timeout 0 -count=1 -run TestMeshProperties ./policy/decide -rapid.checks=500

# The model of claims and releases with all its events at once.
soak-model:
	PHAROS_SOAK=1 $(TEST) -timeout 0 -count=1 -v -run TestModel ./promotion

# BFD for 10 minutes beside DNS at its full rate, with all processors busy; a reload of each key; a routing daemon on the host;
# restarts in turn; a site that is down.
soak-bgp:
	PHAROS_BFD_LOAD=10m $(TEST) -run TestBFDUnderLoad -timeout 0 -count=1 -v ./integration/bgp
	PHAROS_SOAK=1 $(TEST) -tags soak -run 'TestReload|TestRoutingDaemon|TestRestartsInTurn|TestSiteDownByRequirement' -count=1 ./integration/bgp

# The pictures of the dashboard in docs/images, from the demo with its database. As root.
screenshots: setup build
	$(TEST) -tags soak -run TestPictures -count=1 ./integration/dashboard

# The dashboard with 1,000 services, and its first screen with a database.
soak-dashboard: build
	PHAROS_SOAK=1 $(TEST) -run 'TestOneCause|TestFirstScreen' -parallel 1 -timeout 0 -count=1 -v ./integration/dashboard

clean:
	rm -rf bin dist
