# The test suites; see CONTRIBUTING.md.
GOTESTSUM_VERSION     := v1.13.0
GRPCURL_VERSION       := 1.9.3
# The first ClickHouse whose library can start its own TCP server.
NATIVE_ENGINE_VERSION := 26.7.3-stable.1
# What `make test-exporters` runs beside Debian's packages.
MONGODB_VERSION            := 8.3.7
MONGODB_EXPORTER_VERSION   := v0.47.2
MEMCACHED_EXPORTER_VERSION := v0.18.0

GOTESTSUM     := $(TOOLS)/gotestsum/$(GOTESTSUM_VERSION)/gotestsum
GRPCURL       := $(TOOLS)/grpcurl/$(GRPCURL_VERSION)/bin/grpcurl
NATIVE_ENGINE := $(TOOLS)/chdb/$(NATIVE_ENGINE_VERSION)/node_modules/$(shell awk '$$1 == "$(HOST)" {print $$2}' $(ENGINES))/libchdb.so
DATABASES     := $(TOOLS)/databases/$(NODE_DEBIAN_SUITE)
EXPORTERS     := $(TOOLS)/exporters/$(MONGODB_VERSION)-$(MONGODB_EXPORTER_VERSION)-$(MEMCACHED_EXPORTER_VERSION)
NATIVE_SERVER := $(dir $(NATIVE_ENGINE))nativeserver

# Property tests use a fixed seed. RAPID_SEED=0 picks a random one.
export RAPID_SEED ?= 1

# $(call go_test,SUITE) is `go test` in a suite. If RESULTS names a directory, it records there which tests have run, for `make audit`.
# The linter runs all of vet's checks.
RESULTS ?=
go_test = TIDEMARK_SUITE=$1 $(if $(RESULTS),$(GOTESTSUM) --format pkgname --hide-summary skipped --jsonfile "$$(mktemp $(abspath $(RESULTS))/$1.XXXXXX.json)" --,go test) -vet=off
race_test = CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(call go_test,$1) -race -shuffle=on -timeout 30m

# $(call packages,PATTERN) lists the folders in PKG, outside internal/e2e, that have tests and an import that matches the pattern.
packages = $(shell go list -e -f '{{if or .Error .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}{{end}}' $(PKG) | \
  awk '$$1 !~ "/internal/e2e/" && /$1/ {sub("github.com/tidemark-project/tidemark", ".", $$1); print $$1}')
# $(call containing,PATTERN,FOLDERS) keeps the folders with a Go file that matches the pattern.
containing = $(sort $(patsubst %/,%,$(dir $(shell grep -lE '$1' /dev/null $(addsuffix /*.go,$2)))))

# Each test belongs to one of test-kube, test-race and test-plain, and a new package finds its suite by what it contains. The race
# detector gets the packages that start goroutines or servers: whole, unless they mark their tests with testenv.Concurrent.
IS_CONCURRENT   := ^[[:space:]]+go [a-z]|\.(Go|AfterFunc)\b|(synctest|stacktest)\.|servertest\.(Start|Listen)|httptest\.New[A-Za-z]*Server
IS_MARKED       := ^[[:space:]]+testenv\.Concurrent
KUBE_PACKAGES    = $(call packages,testenv.(kubetest|relaytest))
OTHER_PACKAGES   = $(filter-out $(KUBE_PACKAGES),$(call packages,.))
MARKED_PACKAGES  = $(call containing,$(IS_MARKED),$(OTHER_PACKAGES))
RACE_PACKAGES    = $(filter-out $(MARKED_PACKAGES),$(call containing,$(IS_CONCURRENT),$(OTHER_PACKAGES)))
PLAIN_PACKAGES   = $(filter-out $(RACE_PACKAGES),$(OTHER_PACKAGES))
MARKED_TESTS     = $(shell awk -F '[^[:alnum:]_]' '/^func / {name = $$2} /$(IS_MARKED)/ {print name}' /dev/null $(addsuffix /*_test.go,$(MARKED_PACKAGES)))

# $(call run_on,FOLDERS,COMMAND) runs tests, unless PKG leaves the suite no folder.
run_on = $(if $1,$2 $1 $(ARGS),true)

# Some tests wait for timers, so more packages run at once than there may be cores.
.PHONY: test
test: engine ## Run the quick tests, with the embedded ClickHouse. Go's cache skips the packages that have not changed.
	@$(call go_test,quick) -timeout 30m -p 4 $(call packages,.) $(ARGS)

# After `make test` has written to RESULTS, test-plain runs only the tests that were skipped there, wholly or in part.
SKIPPED_TESTS = $(sort $(shell sed -nE 's/.*"Action":"skip".*"Test":"([[:alnum:]_]+).*/\1/p' /dev/null $(RESULTS)/quick.*.json 2>/dev/null))
ONLY_SKIPPED  = $(if $(and $(RESULTS),$(SKIPPED_TESTS)),-run '^($(subst $() ,|,$(SKIPPED_TESTS)))$$')

.PHONY: test-plain
test-plain: engine ## Run the quick and slow tests that need no race detector. Some need Prometheus on the PATH.
	@$(call run_on,$(PLAIN_PACKAGES),$(call go_test,plain) -shuffle=on -timeout 30m $(ONLY_SKIPPED))

.PHONY: test-race
test-race: engine ## Run the quick and slow tests of concurrent code with the race detector. It needs a C compiler and Prometheus.
	@status=0; \
	  $(call run_on,$(RACE_PACKAGES),$(call race_test,race)) || status=1; \
	  $(call run_on,$(MARKED_PACKAGES),$(call race_test,race) -run '^($(subst $() ,|,$(MARKED_TESTS)))$$') || status=1; \
	  exit $$status

.PHONY: test-kube
test-kube: engine $(KUBE_APISERVER) ## Run the tests that need a Kubernetes API server, with the race detector.
	@$(call race_test,kube) -parallel=8 $(KUBE_PACKAGES) $(ARGS)

.PHONY: test-prometheus
test-prometheus: ## Run test-plain and test-race on the packages that need Prometheus.
	@$(MAKE) --no-print-directory test-plain test-race PKG="$(call packages,testenv.prometheustest)"

TARGET ?= test

.PHONY: deflake
deflake: ## Repeat tests until they fail: make deflake TARGET=test-race PKG=./server ARGS="-run NAME".
	@run=1; while GOFLAGS="$$GOFLAGS -count=1" $(MAKE) --no-print-directory $(TARGET); do run=$$((run + 1)); done; \
	  echo "run $$run failed" >&2; exit 1

.PHONY: test-native
test-native: build engine released $(NATIVE_SERVER) ## Run the storage contract, two shards and the migrations against ClickHouse's own TCP server.
	@export TIDEMARK_NATIVE_CLICKHOUSE=$(NATIVE_SERVER); \
	  $(call go_test,native) -count=1 ./server/servertest $(ARGS); \
	  $(call go_test,native) -count=1 ./internal/clickhouse ./internal/e2e/compat -run 'TestShards$$|TestReplication$$|NativeServer' $(ARGS)

.PHONY: test-clickhouse
test-clickhouse: ## Run the storage contract on your ClickHouse: ADDR=HOST:PORT or a DSN without a database, and CLUSTER=NAME if it is one.
	@test -n "$$ADDR" || { echo "name the server: make test-clickhouse ADDR=localhost:9000" >&2; exit 2; }
	@TIDEMARK_CLICKHOUSE_ADDR="$$ADDR" TIDEMARK_CLICKHOUSE_CLUSTER="$${CLUSTER:-}" go test -count=1 -timeout 30m -v -run /clickhouse -skip OnShards ./server/servertest

# Each folder of internal/e2e is a suite. NEEDS_ has its tools, FLAGS_ its flags, and BEFORE_ a check to run first.
E2E := $(notdir $(wildcard internal/e2e/*))
NEEDS_access     = $(KUBE_APISERVER)
FLAGS_access     = -race
NEEDS_chart      = build released $(HELM) $(KUBE_APISERVER)
BEFORE_chart     = $(HELM) lint --quiet --strict deploy/helm/tidemark --set image.repository=tidemark
FLAGS_chart      = -parallel=3 -cloudnative-pg "$(call module_dir,$(CLOUDNATIVE_PG))"
NEEDS_compat     = build released $(BUF) $(HELM) $(KUBE_APISERVER)
FLAGS_compat     = -parallel=4
NEEDS_docs       = $(KUBE_APISERVER) $(KUBECTL) $(GRPCURL)
NEEDS_groups     = build $(KUBE_APISERVER)
FLAGS_groups     = -parallel=8
NEEDS_neighbours = build $(HELM) $(KUBE_APISERVER)
BEFORE_neighbours = go build -C internal/e2e/neighbours -o $(CURDIR)/build/vpa-updater k8s.io/autoscaler/vertical-pod-autoscaler/pkg/updater
FLAGS_neighbours = -parallel=4
NEEDS_node       = build released $(NODE_TOOLS)/disk.img $(STATE_METRICS)
FLAGS_node       = $(NODE_FLAGS) -kube-state-metrics $(STATE_METRICS)
FLAGS_safety     = -race
NEEDS_sdk        = $(BUF) $(PLUGINS)
BEFORE_compat    = for release in $(RELEASE_DIRS); do \
  $(BUF) breaking --against $$release; \
  for scaler in $$(find $$release/internal -name externalscaler); do $(BUF) breaking $(SCALER_PROTO) --against $$(dirname $$scaler); done; \
done

NODE_FLAGS = -v -tools $(NODE_TOOLS) -tidemark $(CURDIR)/build/tidemark -logs $(CURDIR)/build/node
test_node = cd internal/e2e/node && $(call go_test,$1) . $(NODE_FLAGS)

.PHONY: e2e
e2e: export PATH := $(CURDIR)/build:$(dir $(HELM)):$(dir $(GRPCURL)):$(dir $(BUF)):$(PLUGINS):$(PYTHON_CHECKERS):$(PATH)
e2e: engine $(NEEDS_$(SUITE)) ## Run the suite in a folder of internal/e2e, such as SUITE=access.
	@test -d "internal/e2e/$(or $(SUITE),none)" || { echo "name a suite with SUITE=NAME: one of $(E2E)" >&2; exit 2; }
	@$(BEFORE_$(SUITE))
	@cd internal/e2e/$(SUITE) && $(if $(filter -race,$(FLAGS_$(SUITE))),CGO_ENABLED=1) $(call go_test,$(SUITE)) -count=1 -timeout 30m . $(FLAGS_$(SUITE)) $(ARGS)

.PHONY: test-chart test-compat test-docs test-neighbours test-node
test-chart: ## Install the Helm chart and the example manifests on a real API server, and run their pods.
test-compat: ## Check the APIs, flags, files, chart values, data and clients of every release against this build.
test-docs: ## Check the manual, run the commands of the README and the guides, and run the dashboard's queries against Prometheus.
test-neighbours: ## Run VPA's updater and admission controller, and KEDA's client, against their agents.
test-node: ## Run all scenarios against a real kubelet in QEMU. ARGS="-run /leak" runs one.
test-chart test-compat test-docs test-neighbours test-node: test-%:
	@$(MAKE) --no-print-directory e2e SUITE=$*

.PHONY: test-node-smoke
test-node-smoke: $(NODE_TOOLS)/disk.img build engine ## Run only the first of them, which needs fewer tools.
	@$(call test_node,node) -run /redis-killed-twice $(ARGS)

.PHONY: test-databases record-loads test-exporters
test-databases: $(NODE_TOOLS)/disk.img $(DATABASES)/data.img $(STATE_METRICS) build engine ## Run PostgreSQL, MariaDB, Redis and a JVM on the real node.
	@$(call test_node,databases) -count=1 -timeout 90m -databases $(DATABASES) -kube-state-metrics $(STATE_METRICS) -run TestDatabases $(ARGS)

record-loads: $(NODE_TOOLS)/disk.img $(DATABASES)/data.img ## Record the kernel's counters under many loads, for the tests of thrashing.
	@$(call test_node,databases) -count=1 -timeout 90m -databases $(DATABASES) -run TestRecordLoads -recording $(CURDIR)/internal/kube/testdata/loads.csv $(ARGS)

test-exporters: $(NODE_TOOLS)/disk.img $(DATABASES)/data.img $(EXPORTERS)/mongodb ## Check the descriptions of engines against real ones and their exporters.
	@$(call test_node,databases) -count=1 -databases $(DATABASES) -exporters $(EXPORTERS) -run TestExporters $(ARGS)

.PHONY: test-safety
test-safety: ## Check the brake and holds under 200 sequences of restarts, outages and absent agents.
	@$(call go_test,safety) -count=1 -timeout 60m ./internal/e2e/safety -run AbsentAgents -seeds 200

.PHONY: test-source-scale
test-source-scale: build engine $(KUBE_APISERVER) ## Measure the memory of the Kubernetes source and agent with 10,000 pods (minutes).
	@$(call go_test,source-scale) -v -count=1 -timeout 30m -run TenThousandPods ./sources/kubernetes

.PHONY: test-bench
test-bench: ## Test the benchmarks, which are a separate module.
	@cd bench && $(call go_test,bench) ./...

.PHONY: test-all
test-all: ## Run every suite, also those that CI leaves out. It takes hours, and comes before each release.
	@.ci/run --all

.PHONY: audit
audit: ## Fail if a test has run in none of the suites that wrote to RESULTS=DIR. LEFT_OUT="SUITE..." excuses those suites.
	@go run ./internal/testenv/audit $(RESULTS) $(LEFT_OUT)

.PHONY: ci-tools
ci-tools: engine released console-deps $(GOTESTSUM) $(GOLANGCI_LINT) $(ACTIONLINT) $(PLUGINS) $(HTTP_PLUGINS) $(HELM) \
  $(GRPCURL) $(PYTHON_CHECKERS) $(KUBE_APISERVER) $(CNPG_MANAGER) $(NATIVE_SERVER) $(NODE_TOOLS)/disk.img

$(GOTESTSUM):
	@GOBIN=$(@D) go install gotest.tools/gotestsum@$(GOTESTSUM_VERSION)

$(GRPCURL):
	@micromamba create -q -y -p $(abspath $(@D)/..) --override-channels -c conda-forge grpcurl=$(GRPCURL_VERSION) >&2

$(DATABASES)/data.img: $(addprefix internal/e2e/node/testdata/,databases.sh Fill.java reader.c latency.c)
	@echo "building the databases of the test node (once, 6 GB on disk)" >&2
	@$< $(DATABASES) $(NODE_DEBIAN_SUITE) >&2

$(EXPORTERS)/mongodb:
	@GOBIN=$(@D) go install github.com/percona/mongodb_exporter@$(MONGODB_EXPORTER_VERSION)
	@GOBIN=$(@D) go install github.com/prometheus/memcached_exporter/cmd/memcached_exporter@$(MEMCACHED_EXPORTER_VERSION)
	@micromamba create -q -y -p $@ --override-channels -c conda-forge mongodb=$(MONGODB_VERSION)

$(NATIVE_ENGINE):
	@echo "fetching ClickHouse $(NATIVE_ENGINE_VERSION)" >&2
	@npm install --silent --no-audit --no-fund --ignore-scripts --prefix $(TOOLS)/chdb/$(NATIVE_ENGINE_VERSION) \
	  @chdb/$(notdir $(@D))@$(NATIVE_ENGINE_VERSION) >&2

$(NATIVE_SERVER): internal/testenv/nativeserver/main.go | $(NATIVE_ENGINE)
	@go build -o $@ ./internal/testenv/nativeserver
