# make help lists the targets.
SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := build

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
COMMIT ?= $(shell git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)

CTL := test/services/ctl
SERVICES ?= kafka postgres15 postgres16 postgres17 postgres18 mysql mysql-nogtid mysql-nobinlog mariadb1011 mariadb118
BINARY := $(CURDIR)/bin/outboxd

.PHONY: help build image sbom test test-unit test-long test-run test-apart test-rules bench bench-full bench-run demo try lint docs docs-check clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "%-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## bin/outboxd, static
	CGO_ENABLED=0 go build -trimpath -ldflags '$(LDFLAGS)' -o bin/outboxd ./cmd/outboxd

image: ## bin/image.tar: the container image for amd64 and arm64, an OCI layout, made without a container engine
	@mkdir -p bin; cd deploy/image && go run . --source ../.. --version $(VERSION) --commit $(COMMIT) --out $(CURDIR)/bin/image.tar

sbom: build ## bin/outboxd.cdx.json: the modules in bin/outboxd, as CycloneDX
	@go run github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0 bin -json -output bin/outboxd.cdx.json bin/outboxd

test: build ## everything, against real Kafka, Postgres, MySQL and MariaDB (test/services/README.md)
	@rm -f bin/test.log; rc=0; \
	test/tools && $(MAKE) test-rules || rc=1; \
	$(CTL) with $(SERVICES) -- $(MAKE) test-run || rc=1; \
	$(CTL) with kafka3 postgres17 mysql -- $(MAKE) test-apart PACKAGE=./cluster || rc=1; \
	$(CTL) with kafka39 postgres17 -- $(MAKE) test-apart PACKAGE=./kafka39 || rc=1; \
	$(CTL) with kafka-secure postgres17 -- $(MAKE) test-apart PACKAGE=./kafkasecure || rc=1; \
	$(CTL) with mariadb-galera{1,2,3} mysql-group{1,2,3} mysql57 -- $(MAKE) test-apart PACKAGE=./mysqlcluster || rc=1; \
	test/services/budget bin/test.log; exit $$rc

test-long: ## the same with real durations and full repetition counts
	@OUTBOXD_TEST_LONG=1 $(MAKE) test TIMEOUT=6h

test-unit: ## the fast loop: no services
	go test -race ./...

TIMEOUT ?= 60m
# What test runs once the services are up. All modules run even when the first fails. In test/ some packages kill servers
# that they share with others, so these run one by one.
test-run:
	@mkdir -p bin; rc=0; \
	{ go test -race -count=1 -timeout $(TIMEOUT) ./... || rc=1; \
	  for module in cmd/outboxd-msk-token deploy; do (cd $$module && go test -count=1 ./...) || rc=1; done; \
	  cd test && export OUTBOXD_TEST_BINARY=$(BINARY); \
	  go test -count=1 -p 2 -timeout $(TIMEOUT) $(TOGETHER) || rc=1; \
	  go test -count=1 -p 1 -timeout $(TIMEOUT) $$(go list ./... | grep -v $(APART) $(TOGETHER:./%=-e /%$$)) || rc=1; \
	  exit $$rc; } 2>&1 | tee -a bin/test.log || rc=1; exit $$rc

# Packages that kill no server of each other's.
TOGETHER := ./checker ./kafkasink ./mysqlsource ./pgsource ./topicstore

# Packages that need other servers, which run after the main ones are stopped: one Kafka at a time.
APART := -e /cluster$$ -e /kafka39$$ -e /kafkasecure$$ -e /mysqlcluster$$
test-apart:
	@cd test && OUTBOXD_TEST_BINARY=$(BINARY) go test -count=1 -timeout $(TIMEOUT) -v $(PACKAGE) 2>&1 | tee -a ../bin/test.log

test-rules: ## deploy/prometheus: the alert rules and their tests (test/tools fetches promtool)
	@PATH="$$PATH:$(CURDIR)/bin/tools"; cd deploy/prometheus && promtool check rules rules.yml && promtool test rules rules_test.yml

# A benchmark of test/bench: WORK=MySQLBacklog. What it gave takes the place of the earlier figures of the same work.
WORK ?= PostgresBacklog|MySQLBacklog|Start|Idle|Foreign|Steady
# Kafka's own start script gives its JVM these; that of the tests is set to start fast.
KAFKA_JAVA := -Xms1g -Xmx1g -XX:TieredStopAtLevel=4 -XX:-UseSerialGC -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent
bench: build ## outboxd against Debezium and the programs that only read the log, into docs/performance.md; half an hour
	@$(CTL) fetch connect
	@OUTBOXD_TEST_KAFKA_JAVA='$(KAFKA_JAVA)' $(CTL) with kafka postgres17 mysql -- $(MAKE) bench-run

bench-full: ## the same with more kinds of work, and Debezium with Kafka Connect's own heap of 2 GB too; an hour
	@$(MAKE) bench WORK=. BENCH='-heap 512m,2g'

bench-run:
	@mkdir -p bin; cd test && OUTBOXD_TEST_BINARY=$(BINARY) go test -run - -bench '$(WORK)' -benchtime 1x -timeout 3h ./bench -args $(BENCH)
	@cd test && go run ./bench ../bin/bench.jsonl ../docs

demo: ## an order service, Postgres and Kafka on a bare machine, with outboxd killed in mid stream
try: ## the same Postgres, Kafka and outboxd without the play: up until Ctrl-C, for events of your own
try: PLAY := -try
demo try: build
	@cd test && CGO_ENABLED=0 go build -trimpath -o ../bin/demo ./demo
	@OUTBOXD_TEST_BINARY=$(BINARY) exec bin/demo $(PLAY)

lint: ## gofmt, go vet, golangci-lint, all modules
	@.ci/lint

docs: ## docs/configuration.md from the table of variables
	@mkdir -p bin; go run ./cmd/outboxd config --markdown >bin/configuration.md.new && mv bin/configuration.md.new docs/configuration.md

docs-check: ## fails when docs/configuration.md is not what docs would write
	@go run ./cmd/outboxd config --markdown | diff -u docs/configuration.md - || \
	  { echo "docs/configuration.md is out of date: run make docs" >&2; exit 1; }

clean: ## stops this checkout's test services, deletes what was built and their data
	-@$(CTL) stop-all
	@for s in $$($(CTL) services); do $(CTL) wipe $$s; done
	rm -rf bin
