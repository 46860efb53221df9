# make help lists the usual targets, and test/README.md the others.
SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := build

VERSION ?= $(shell deploy/release/version)
COMMIT ?= $(shell git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)

# With the same settings everywhere, each package is compiled once for all targets and checkouts.
export CGO_ENABLED := 0
export GOFLAGS := $(sort $(shell go env GOFLAGS) -trimpath)

CTL := test/support/services/ctl
BINARY := $(CURDIR)/bin/outboxd

.PHONY: help build image sbom completions dist release test-unit test test-extended test-histories test-all test-long test-deploy test-dist test-rules simulate simulate-bugs chaos histories fuzz apidiff bench bench-full bench-run demo try lint docs docs-check clean

# --- Usual ---

build: ## bin/outboxd, static
	go build -ldflags '$(LDFLAGS)' -o bin/outboxd ./cmd/outboxd

demo: ## an order service, Postgres and Kafka on a bare machine, with outboxd killed and its slot dropped mid-stream
try: ## the demo's Postgres, Kafka and outboxd, running until Ctrl-C, for your own events
try: DEMO_FLAGS := -try
demo try: $(if $(filter mysql,$(DEMO_DB)),requirements) build
	@cd test && go build -o ../bin/demo ./demo
	@OUTBOXD_TEST_BINARY=$(BINARY) exec bin/demo $(DEMO_FLAGS)

test-unit: ## unit tests and the compatibility lists; needs only Go
	go test -short ./...

test: requirements build ## the unit tests, and each guarantee once on real Kafka, Postgres and MySQL; fetches what it needs (test/README.md)
	@test/run default

.PHONY: requirements
requirements:
	@test/support/services/requirements

lint: ## gofmt, golangci-lint, actionlint, shellcheck, ruff, and the linters and type checkers of the examples
	@.ci/lint

docs: ## regenerates docs/reference/configuration.md and commands.md, and the help that comes from the manual
	@mkdir -p bin; go run ./cmd/outboxd config --markdown >bin/configuration.md.new && mv bin/configuration.md.new docs/reference/configuration.md
	@go test ./cmd/outboxd -run Reference -update

clean: ## stops this checkout's test services, and deletes their data and the build output
	@$(CTL) discard-all
	rm -rf bin dist

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "%-10s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@printf '\ntest/README.md lists the other tests, the benchmarks and the targets of a release.\n'

# --- More tests ---

test-extended: requirements build
	@test/run extended

test-histories:
	@$(CTL) with kafka kafka-second -- $(MAKE) -j 2 --output-sync histories-attended histories-unattended histories-break

.PHONY: histories-attended histories-unattended histories-break
histories-attended:
	@$(MAKE) histories SEED=1 HISTORIES=26 SERVERS=2 SHRINK=0 STRICT=1 OPERATOR=present
histories-unattended:
	@$(MAKE) histories SEED=1 HISTORIES=8 SERVERS=1 SHRINK=0 STRICT=1 OPERATOR=none
# Only the offsets show this seed's deleted topic, because retention trims the new one before the first purge.
histories-break:
	@$(MAKE) histories SEED=126 HISTORIES=1 SERVERS=1 SHRINK=0 STRICT=1 OPERATOR=present

test-deploy: test-rules
	@for module in cmd/outboxd-msk-token deploy examples/webhook; do (cd $$module && go test -count=1 -vet=off ./...); done

test-dist: dist
	@$(CTL) with kafka postgres -- go -C test test -count=1 ./adoption/dist

test-rules:
	@promtool=$$($(CTL) tool promtool); cd deploy/prometheus && "$$promtool" check rules rules.yml && "$$promtool" test rules rules_test.yml

NIGHTLY_PARTS := test-scenarios test-races test-clusters test-integrations test-containers test-postgres-versions test-mysql-versions test-kafka-versions test-extra-cases test-extra-ddl test-extra-adoption
PARTS := test-deploy test-dist test test-extended test-histories $(NIGHTLY_PARTS)
.PHONY: $(NIGHTLY_PARTS)

test-containers: dist image
$(NIGHTLY_PARTS): requirements build
	@test/run $(@:test-%=%)

test-all:
	@.ci/steps --keep-going $(PARTS)

test-long:
	@OUTBOXD_TEST_LONG=1 OUTBOXD_TEST_TIMEOUT=6h $(MAKE) test-all

apidiff:
	@.ci/apidiff

docs-check:
	@go run ./cmd/outboxd config --markdown | diff -u docs/reference/configuration.md - || \
	  { echo "docs/reference/configuration.md is out of date: run make docs" >&2; exit 1; }

.PHONY: vulncheck
vulncheck:
	@govulncheck=$$($(CTL) tool govulncheck); for module in . cmd/outboxd-msk-token; do "$$govulncheck" -C $$module ./...; done

# --- Searching for faults ---

simulate:
	@mkdir -p bin; go test -c -o bin/simulation.test ./internal/selftest/simulation
	@seq 1 10000 100000 | xargs -P "$$(nproc)" -I {} bin/simulation.test -test.run TestSimulation -test.v -test.timeout 15m -seed {} -histories 10000

simulate-bugs:
	@go test -count=1 -timeout 45m -v -run 'Catch.*Bugs' ./internal/selftest/planted -plant

HISTORIES ?= 100
SERVERS ?= 5
SHRINK ?= 20
histories:
	@OUTBOXD_TEST_BINARY=$(abspath $(OUTBOXD_TEST_BINARY)) $(CTL) with kafka kafka-second -- go -C test/stress/histories test -count=1 -vet=off -timeout 0 \
	  -args -seed $(SEED) -histories $(HISTORIES) -database $(DATABASE) -match '$(MATCH)' -servers $(SERVERS) -shrink $(SHRINK) \
	  -operator $(OPERATOR) -ignore '$(IGNORE)' $(if $(STRICT),-strict) $(if $(TRANSCRIPT),-transcript)

SEED ?= 0
DURATION ?= 30m
DATABASE ?= postgres,mysql,mariadb
FAULTS ?=
OPERATOR ?= present
chaos:
	@OUTBOXD_TEST_BINARY=$(abspath $(OUTBOXD_TEST_BINARY)) $(CTL) with -- go -C test test -count=1 -timeout 0 -v ./stress/chaos \
	  -args -seed $(SEED) -duration $(DURATION) -database $(DATABASE) -faults '$(FAULTS)' -operator $(OPERATOR) \
	  $(if $(filter file,$(origin DURATION)),-leaks)

FUZZ ?= .
FUZZTIME ?= 2m
fuzz:
	@test/fuzz '$(FUZZTIME)' '$(FUZZ)'

# --- Benchmarks ---

# A benchmark of test/stress/bench: WORK=MySQLBacklog, WORK=Week or WORK=Pauses/brokers. Its results replace the earlier figures for that workload.
WORK ?= PostgresBacklog|MySQLBacklog|Neighbor|PostgresBatched|Production|Steady|Features|Pauses
# The JVM options of Kafka's own start script. The tests use other options, tuned for a fast start.
KAFKA_JAVA := -Xms1g -Xmx1g -XX:TieredStopAtLevel=4 -XX:-UseSerialGC -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent
bench: build
	@$(CTL) fetch connect
	@OUTBOXD_TEST_KAFKA_JAVA='$(KAFKA_JAVA)' $(CTL) with kafka postgres mysql mariadb -- $(MAKE) bench-run

bench-full:
	@$(MAKE) bench WORK=. BENCH='-heap 512m,2g'

bench-run:
	@mkdir -p bin; cd test && OUTBOXD_TEST_BINARY=$(BINARY) go test -run - -bench '$(WORK)' -benchtime 1x -timeout 5h ./stress/bench -args $(BENCH)
	@cd test && go run ./stress/bench ../bin/bench.jsonl ..

# --- Releasing ---

DIST_VERSION ?= $(shell deploy/release/version)
GORELEASER = DIST_VERSION=$(DIST_VERSION) COMMIT=$(COMMIT) deploy/release/build

dist:
	@$(GORELEASER) --snapshot --skip sbom

image:
	@mkdir -p bin; cd deploy/image && go run . --source ../.. --version $(VERSION) --commit $(COMMIT) --out $(CURDIR)/bin/image.tar

sbom: build
	@go run github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0 bin -json -output bin/outboxd.cdx.json bin/outboxd

completions: build
	@mkdir -p bin/completions; for shell in bash zsh fish; do bin/outboxd completion $$shell >bin/completions/outboxd.$$shell; done

release:
	@mkdir -p bin; deploy/release/notes >bin/release-notes.md
	@$(MAKE) image VERSION=$(DIST_VERSION)
	@GORELEASER_CURRENT_TAG=v$(DIST_VERSION) $(GORELEASER) --release-notes bin/release-notes.md
