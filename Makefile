# make help lists the targets. CONTRIBUTING.md says which tier a test belongs to.

# Outside a checkout, the changelog alone names the version.
VERSION ?= $(shell deploy/package/version 2>/dev/null || sed -n 's/^\#\# \([0-9][0-9.]*\).*/\1/p' CHANGELOG.md | head -n 1)
ENGINE  ?= postgresql
VULNDB  ?= https://vuln.go.dev
PEERS   := integration/peers

# Build, vet and tests have the same flags, so that they share the cache of the compiler.
export CGO_ENABLED := 0
export GOFLAGS     := $(filter-out -trimpath,$(shell go env GOFLAGS)) -trimpath

# The pattern travels in the environment, where neither make nor the shell expands its $ and |.
export PATTERN := $(value ONLY)
unexport ONLY
# Not go run: it would not pass the signal on when make is stopped.
RUNNER := go build -ldflags=-w -o bin/runner ./integration/runner && exec bin/runner -only "$$PATTERN" -seed $(or $(SEED),$(PHAROS_SEED),0)

.PHONY: help run build quick test check smoke race test-system test-all soak soak-status bench lab shop packages test-packages docs pictures audit clean peers

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' Makefile | awk -F '|' '{ printf "make %-14s %s\n", $$1, $$2 }'

run: build ## start the demo: no root, no configuration
	./bin/pharos demo

build: ## build bin/pharos
	go build -ldflags '-s -w -X main.version=$(VERSION)' -o bin/pharos ./cmd/pharos

quick: ## the short unit tests, for between edits
	go test -short -ldflags=-w -p 4 -parallel 6 $$(go list ./... | grep -v /integration) ./integration/simulation

test: build ## vet, unit tests, simulations, and the program on loopback; any user, and only Go
	go vet ./...
	@$(RUNNER) test
	@echo "Left out: make check, make race, make test-system, make soak, make bench and make test-packages."

check: ## staticcheck and formatting
	go vet -tags simulation,skew,cover ./cluster ./internal/node ./cmd/pharos ./integration/simulation
	go tool staticcheck ./...
	@out=$$(go tool gofumpt -l .); test -z "$$out" || { echo "not formatted (go tool gofumpt -w .):"; echo "$$out"; exit 1; }
	go mod verify

smoke: peers ## ten system tests, one for each capability; as root
	@$(RUNNER) smoke

race: ## the unit tests with the race detector; needs gcc
	@$(RUNNER) race

test-system: peers ## real servers, routers, guests and a browser, in a Debian root of their own; as root [ONLY=PATTERN]
	@$(RUNNER) test-system

test-all: ## check, test, race and test-system, each to its end
	@$(MAKE) --no-print-directory --keep-going --jobs=1 check test race test-system

soak: peers ## long scenarios and new seeds; as root [MINUTES=60] [SINCE=COMMIT] [ONLY=PATTERN] [SEED=N] [CORES=N]
	@$(RUNNER) -minutes $(or $(MINUTES),0) -since "$(SINCE)" $(if $(CORES),-cores $(CORES)) soak

soak-status: ## list the scenarios that failed, never ran, or last ran over 14 days ago [SINCE=COMMIT] [ONLY=PATTERN]
	@$(RUNNER) -since "$(SINCE)" soak-status

bench: peers ## limits on speed, and comparisons with peers; as root, on an idle machine [ONLY=PATTERN]
	@$(RUNNER) bench

lab: peers ## three sites with routers, and a prompt (docs/lab.md); as root
	go build -ldflags=-w -o bin/lab ./integration/lab
	$(PEERS)/debian bin/lab

shop: peers ## an application in three sites, and a prompt (docs/shop.md); as root [ENGINE=mariadb]
	go build -ldflags=-w -o bin/night ./integration/shop
	$(PEERS)/debian bin/night -engine $(ENGINE)

packages: ## the files of a release, in dist
	deploy/package/build

test-packages: packages peers ## install, upgrade and remove the packages in a fresh Debian; as root
	@$(RUNNER) test-packages

docs: ## the documents as a site in .cache/site, with a check of all links; needs mkdocs and mkdocs-material
	PYTHONDONTWRITEBYTECODE=1 mkdocs build --strict

pictures: ## take the pictures of the documents from the demo; as root
	$(MAKE) --no-print-directory soak ONLY='^integration/dashboard TestPictures$$'
	cp integration/dashboard/screenshots/documents/*.png docs/images/

# -version prints the date of the database only if it can be read.
VULNCHECK := go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -db $(VULNDB)
audit: ## known vulnerabilities that the program can reach; needs the Internet [VULNDB=URL]
	@$(VULNCHECK) -version | grep 'DB updated' || { \
	  echo "Nothing was checked: govulncheck can't be downloaded, or can't reach its database $(VULNDB)." >&2; \
	  echo "Run make audit on a host with Internet access, or name a copy of the database: make audit VULNDB=file:///srv/vulndb" >&2; exit 1; }
	$(VULNCHECK) ./cmd/pharos

clean: ## remove programs, packages and logs; the Debian root stays in /var/cache/pharos
	rm -rf bin dist .cache

# All that runs in the Debian root is built or fetched first, because the root has no network.
peers: build
	@$(PEERS)/debian true
	@$(PEERS)/versitygw --which >/dev/null
	go mod download
	go build -ldflags '-s -w' -o bin/shop ./examples/shop/app
