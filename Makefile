# make run    builds and starts the demo        make test   all set-up, then every test
# See CONTRIBUTING.md for the rest.

GO       ?= go
VERSION  ?= $(shell git describe --always --dirty 2>/dev/null || echo unknown)
FUZZTIME ?= 20000x
KILLS    ?= 200
RELOADS  ?= 500
SCHEDULES ?= 200000
LDFLAGS  := -s -w -X main.version=$(VERSION)
PEERS    := integration/peers

# Tests are linked in half the time without debug information and, but for the race detector, without C.
RACE     := $(GO) test -ldflags=-w -race
TEST     := CGO_ENABLED=0 $(GO) test -ldflags=-w

.PHONY: run build quick test setup lint comments unit integration sim fuzz lab lab-accuracy bench-dns bench-zones bench-dashboard bench-databases bench-probe soak soak-crash soak-reload soak-stories soak-failover soak-scale soak-sim soak-bgp soak-dashboard bench-replication bench-recovery soak-replication soak-plans soak-recovery clean

run: build
	./bin/pharos demo

build:
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/pharos ./cmd/pharos

setup:
	$(PEERS)/install --lab $(PEERS)/packages.txt $(PEERS)/packages-lab.txt
	$(PEERS)/versitygw --version

test: setup build lint unit integration sim
	@echo "all passed"

# The fast tests of all packages, for between edits: without the race detector, and without tests that
# take seconds and skip themselves with -short. Many tests wait, so four packages run at a time. make test runs everything.
quick:
	$(GO) vet ./...
	$(TEST) -short -p 4 $$($(GO) list ./... | grep -v /integration) ./integration/simulation

# Packages whose comments must name things (CONTRIBUTING.md, "How we write").
PLAIN := bgp cluster cmd/pharos database dnsserver plan policy policy/decide probe probe/lag probe/link recovery recovery/dblog replication store zones \
  $(addprefix internal/,alert api bounded config delegation disk engine node observe summary web)

# Fewer than 15 of 10,000 words in comments may be "what".
comments:
	@for pkg in $(PLAIN); do find $$pkg -maxdepth 1 -name '*.go' ! -name '*_test.go' -exec grep -hoE '//.*' {} +; done | \
	  grep -oiE "[a-z']+" | awk 'tolower($$0) == "what" { n++ } END { \
	    printf "comments: \"what\" %.0f times per 10,000 words\n", n * 10000 / NR; exit n * 10000 >= 15 * NR }'

lint: comments
	$(GO) vet ./...
	$(GO) vet -tags simulation ./cluster ./integration/simulation
	$(GO) tool staticcheck ./...
	@out=$$($(GO) tool gofumpt -l .); test -z "$$out" || { echo "not formatted (go tool gofumpt -w .):"; echo "$$out"; exit 1; }
	$(GO) mod verify >/dev/null

# Every package with the race detector, but for those without goroutines; and, without it, the tests that count allocations.
# With it, the long tests of two packages would take five times as long, and run the same goroutines as the short ones.
LONG := ./cluster ./recovery
unit:
	$(RACE) -p 4 -timeout 15m $$($(GO) list ./... | grep -v -e /integration -e /policy -e '/cluster$$' -e '/recovery$$')
	$(RACE) -timeout 15m -short $(LONG)
	$(TEST) -timeout 10m $(LONG) ./policy/...
	$(TEST) -timeout 10m -run Alloc ./dnsserver

# Most of these tests wait: several at a time. Those of databases start up to six servers each.
integration: build
	$(TEST) -timeout 20m -count=1 -parallel 6 $$($(GO) list ./integration/... | grep -v -e /stories -e /bgp -e /databases)
	$(TEST) -timeout 20m -count=1 -parallel 8 ./integration/bgp
	$(TEST) -timeout 20m -count=1 -parallel 2 ./integration/databases
	$(TEST) -timeout 20m -count=1 -parallel 4 ./integration/stories

# Random schedules of cuts, crashes and orders on the real deciding and the real exchange, with quick stand-ins for
# signatures; with real ones a few are among the tests of integration.
sim:
	$(TEST) -tags simulation -timeout 10m -count=1 -v -run Schedules ./integration/simulation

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

# How exactly the emulator of the lab's lines holds 2 ms.
lab-accuracy: build
	$(GO) run ./integration/lab -accuracy

bench-setup: build
	$(PEERS)/install $(PEERS)/packages.txt $(PEERS)/packages-bench.txt

# CPU a query beside knotd, nsd and gdnsd.
bench-dns: bench-setup
	$(GO) run ./integration/bench dns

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

# Backups and restores of an image of 1 GiB beside restic.
bench-recovery: bench-setup
	$(GO) run ./integration/bench -rounds 3 -size 1073741824 recovery

# The dashboard with 1,000 services and 50 viewers: processor time, and the time of DNS answers.
bench-dashboard: build
	$(GO) run ./integration/bench -rounds 9 -seconds 5 viewers

# Processor time and memory of a node that measures the lag of ten databases.
bench-databases: build
	$(GO) run ./integration/bench -rounds 3 -seconds 20 databases

bench-probe:
	$(TEST) -run '^$$' -bench Targets -benchtime 1x ./probe

# kill -9 at random moments while orders are given, of one node and of the nodes of a cluster; make test does 5 and
# 20 rounds. PHAROS_SEED=N repeats a run's moments.
soak-crash: build
	PHAROS_KILLS=$(KILLS) $(TEST) -run TestKilled -count=1 -timeout 0 -v ./integration
	PHAROS_KILLS=$(KILLS) $(TEST) -run TestNodesKilled -count=1 -timeout 0 -v ./integration/faults

# What RELOADS reloads of one node leave behind; make test does 20.
soak-reload: build
	PHAROS_RELOADS=$(RELOADS) $(TEST) -run TestReloads -count=1 -timeout 0 -v ./integration

# Replication while nodes and servers are killed, links are cut, owners are suspended and sources destroyed: an hour. With
# versitygw, then with MinIO. The first run builds both, which takes minutes.
soak-replication: build
	for s3 in versitygw minio; do \
	  PHAROS_S3=$$s3 PHAROS_CRASHES=90 PHAROS_SUSPENSIONS=20 PHAROS_LOSSES=50 PHAROS_LOSS_SECONDS=10 PHAROS_LINE_SECONDS=20 \
	    $(TEST) -parallel 1 -count=1 -timeout 0 -v ./integration/replication || exit 1; \
	done
	PHAROS_S3=minio $(TEST) -run 'S3$$|Large|DamagedCopies|DifficultKeys|BadSource' -count=1 -timeout 0 ./store ./replication

# The owner of a run is killed, frozen and cut off, before and after each change, for both engines: half an hour. make test
# does two of the 48 kinds. Then all faults before the promotion, ten switchovers and failbacks, and ten losses of both cities.
soak-plans: build
	PHAROS_SEED=1 PHAROS_OWNER_FAULTS=48 $(TEST) -run '(PostgreSQL|MariaDB)Plan/owner' -parallel 2 -count=1 -timeout 0 -v ./integration/databases
	PHAROS_FAULTS=1 $(TEST) -run '(PostgreSQL|MariaDB)Plan/faults' -parallel 1 -count=1 -timeout 0 -v ./integration/databases
	PHAROS_RETURNS=4 $(TEST) -run '(PostgreSQL|MariaDB)Plan/return' -parallel 1 -count=1 -timeout 0 -v ./integration/databases
	PHAROS_SWITCHOVERS=10 PHAROS_LOSSES=10 $(TEST) -run '(PostgreSQL|MariaDB)Plan/(planned|loss)' -parallel 1 -count=1 -timeout 0 -v ./integration/databases

# Recovery points while the owner, the database servers and the store fail: half an hour.
soak-recovery: build
	PHAROS_KILLS=20 $(TEST) -run TestOwnerKilled -count=1 -timeout 0 -v ./recovery
	PHAROS_KILLS=20 PHAROS_RESTORES=20 $(TEST) -run TestPointInTime -count=1 -timeout 0 -v ./integration/recovery
	PHAROS_KILLS=20 PHAROS_OUTAGES=5 PHAROS_OUTAGE_SECONDS=60 $(TEST) -run TestOnlyTheStoreIsLeft -count=1 -timeout 0 -v ./integration/recovery

# The long forms of the tests, one after the other: hours.
soak: fuzz soak-crash soak-reload soak-stories soak-failover soak-scale soak-sim soak-replication soak-bgp soak-dashboard soak-plans soak-recovery

# The stories of integration/stories with holds of a minute and losses of five. PHAROS_SEED=N repeats a run's losses.
soak-stories: build
	PHAROS_SOAK=1 $(TEST) -parallel 4 -count=1 -timeout 0 -v -run TestStories ./integration/stories

# How fast the nodes move, 50 runs, with the emulator's better mode: on a machine that does nothing else.
soak-failover: build
	PHAROS_SOAK=1 $(TEST) -count=1 -timeout 0 -v -run TestFailover ./integration/stories

# How soon many nodes in one process know of something, and what they cost; and how soon 1,000 services are moved in the lab:
# on a machine that does nothing else.
soak-scale: build
	PHAROS_SCALE=3,30,100,300 $(TEST) -run TestScale -count=1 -timeout 0 -v ./cluster
	PHAROS_RUNS=10 $(TEST) -run Thousand -count=1 -timeout 0 -v ./integration/faults

# SCHEDULES random schedules from PHAROS_SEED (1) on.
soak-sim:
	PHAROS_SCHEDULES=$(SCHEDULES) $(TEST) -tags simulation -timeout 0 -count=1 -v -run Schedules ./integration/simulation

# BFD for 10 minutes beside DNS at its full rate, with all processors busy.
soak-bgp:
	PHAROS_BFD_LOAD=10m $(TEST) -run TestBFDUnderLoad -timeout 0 -count=1 -v ./integration/bgp

# The dashboard with 1,000 services.
soak-dashboard: build
	PHAROS_SOAK=1 $(TEST) -run TestOneCause -timeout 0 -count=1 -v ./integration/dashboard

clean:
	rm -rf bin
