# The test suites. .ci/run says which of them are the gate, and to which group each of the others belongs.

# Property tests use a fixed seed. RAPID_SEED=0 picks a random one.
# Go's cache of results does not notice the seed, which rapid reads before the tests begin. So a run with another one needs -count=1.
export RAPID_SEED ?= 1
uncached = $(if $(filter-out 1,$(RAPID_SEED)),-count=1)

# $(call go_test,SUITE) is `go test` in a suite. If RESULTS names a directory, it records there which tests have run, for `make audit`.
# The linter runs all of vet's checks.
RESULTS ?=
go_test = TIDEMARK_SUITE=$1 $(if $(RESULTS),$(GOTESTSUM) --format pkgname --hide-summary skipped --jsonfile "$$(mktemp $(abspath $(RESULTS))/$1.XXXXXX.json)" --,go test) -vet=off $(uncached)
race_test = CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(call go_test,$1) -race -shuffle=on -timeout 30m

# $(call packages,PATTERN) lists the folders in PKG, outside internal/e2e, that have tests and an import that matches the pattern.
packages = $(shell go list -e -f '{{if or .Error .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}{{end}}' $(PKG) | \
  awk '$$1 !~ "/internal/e2e/" && /$1/ {sub("github.com/tidemark-project/tidemark", ".", $$1); print $$1}')
# $(call containing,PATTERN,FOLDERS) keeps the folders with a Go file that matches the pattern.
containing = $(sort $(patsubst %/,%,$(dir $(shell grep -lE '$1' /dev/null $(addsuffix /*.go,$2)))))

# A new package finds its suites by what it contains. One that needs Kubernetes belongs to test-kube, and any other to test and
# test-slow. The race detector also gets those that start goroutines or servers: whole, unless they mark their tests with
# testenv.Concurrent.
IS_CONCURRENT   := ^[[:space:]]+go [a-z]|\.(Go|AfterFunc)\b|(synctest|stacktest)\.|servertest\.(Start|Listen)|httptest\.New[A-Za-z]*Server
IS_MARKED       := ^[[:space:]]+testenv\.Concurrent
IS_LONG         := ^[[:space:]]+(testenv\.Long|bothWays)
KUBE_PACKAGES    = $(call packages,testenv.(kubetest|relaytest))
OTHER_PACKAGES   = $(filter-out $(KUBE_PACKAGES),$(call packages,.))
MARKED_PACKAGES  = $(call containing,$(IS_MARKED),$(OTHER_PACKAGES))
RACE_PACKAGES    = $(filter-out $(MARKED_PACKAGES),$(call containing,$(IS_CONCURRENT),$(OTHER_PACKAGES)))
LONG_PACKAGES    = $(call containing,$(IS_LONG),$(OTHER_PACKAGES))

# $(call only_matching,PATTERN,FOLDERS) is the flag that selects the tests with a line that matches the pattern.
tests_matching = $(shell awk -F '[^[:alnum:]_]' '/^func / {name = $$2} /$1/ {print name}' /dev/null $(addsuffix /*_test.go,$2))
only_matching  = -run '^($(subst $() ,|,$(call tests_matching,$1,$2)))$$'

# $(call run_on,FOLDERS,COMMAND) runs tests, unless PKG leaves the suite no folder.
run_on = $(if $1,$2 $1 $(ARGS),true)

# The tests of these packages run a whole server on real tables, which takes about two seconds for each. The three exceptions have many
# quick tests too, and mark the others with testenv.Slow. The agent's simulation runs a whole server as well.
STACK_PACKAGES = $(filter-out ./cmd/tidemark ./storage/clickhouse ./sources/prometheus $(KUBE_PACKAGES),$(call packages,testenv.stacktest)) \
  $(filter %/simulation,$(OTHER_PACKAGES))

# The packages that need Kubernetes or a whole server take long to link and have few quick tests, so they are left out unless PKG names them.
QUICK_PACKAGES = $(if $(filter ./...,$(PKG)),$(filter-out $(STACK_PACKAGES),$(OTHER_PACKAGES)),$(call packages,.))

# Some tests wait for timers, so more packages run at once than there may be cores. Collecting garbage less often saves the
# compiler and the tests CPU time.
.PHONY: test
test: engine ## Run the quick tests, with the embedded ClickHouse. Go's cache skips the packages that have not changed.
	@GOGC=400 $(call go_test,quick) -timeout 30m -p 4 $(QUICK_PACKAGES) $(ARGS)

# After `make test` has written to RESULTS, test-slow runs only the tests that were skipped there, wholly or in part, and those of
# STACK_PACKAGES. $(call skipped,FIELD,PATTERN) lists the packages or the names of the skipped ones.
skipped = $(if $(RESULTS),$(sort $(shell cat /dev/null $(RESULTS)/quick.*.json 2>/dev/null | \
  sed -nE '/"Action":"skip".*"Test":/ s|.*"$1":"$2.*|\1|p')))
SKIPPED_PACKAGES = $(call skipped,Package,([^"]+))
SKIPPED_TESTS    = $(call skipped,Test,([[:alnum:]_]+))
STACK_TESTS      = $(call tests_matching,^func (Test|Fuzz|Example),$(STACK_PACKAGES))
SLOW_PACKAGES    = $(if $(SKIPPED_PACKAGES),$(SKIPPED_PACKAGES) $(STACK_PACKAGES),$(OTHER_PACKAGES))
ONLY_SLOW        = $(if $(SKIPPED_TESTS),-run '^($(subst $() ,|,$(sort $(SKIPPED_TESTS) $(STACK_TESTS))))$$')

.PHONY: test-slow
test-slow: engine ## Run the slow tests too, except those that need Kubernetes. Some need Prometheus on the PATH.
	@$(call run_on,$(SLOW_PACKAGES),$(call go_test,slow) -shuffle=on -timeout 30m -p 3 $(ONLY_SLOW))

.PHONY: test-long
test-long: engine ## Run only the slow tests that the gate leaves out. Some need Prometheus on the PATH.
	@$(call run_on,$(LONG_PACKAGES),$(call go_test,long) -timeout 30m $(call only_matching,$(IS_LONG),$(LONG_PACKAGES)))

# With one seed, a property always sees the same cases. So the gate runs the recommender's quick properties with further fixed seeds, and
# test-seeds draws new ones each time.
SEEDS ?= 264132 5150021
new_seeds = $(shell shuf -i 2-1000000000 -n $1)

.PHONY: test-properties
test-properties: ## Run the quick properties of the recommender with each of SEEDS.
	@for seed in $(SEEDS); do \
	  echo "RAPID_SEED=$$seed"; \
	  RAPID_SEED=$$seed $(call go_test,quick) -count=1 $(call only_matching,rapid\.(Make)?Check,./recommender) ./recommender $(ARGS) || exit; \
	done

NEW_SEED := $(call new_seeds,1)

.PHONY: test-seeds
test-seeds: engine ## Run the property tests with new seeds, and the quick tests in a random order. NEW_SEED=N repeats the first seed.
	@$(MAKE) --no-print-directory test ARGS="-shuffle=on $(ARGS)"
	@echo "NEW_SEED=$(NEW_SEED)"
	@RAPID_SEED=$(NEW_SEED) $(call go_test,seeds) -count=1 -timeout 30m $(call packages,pgregory.net.rapid) $(ARGS)
	@$(MAKE) --no-print-directory test-access RAPID_SEED=$(NEW_SEED)
	@$(MAKE) --no-print-directory test-properties SEEDS="$(call new_seeds,20)"

.PHONY: test-race
test-race: engine ## Run the quick and slow tests of concurrent code with the race detector. It needs a C compiler and Prometheus.
	@status=0; \
	  $(call run_on,$(RACE_PACKAGES),$(call race_test,race)) || status=1; \
	  $(call run_on,$(MARKED_PACKAGES),$(call race_test,race) $(call only_matching,$(IS_MARKED),$(MARKED_PACKAGES))) || status=1; \
	  exit $$status

.PHONY: test-race-core
test-race-core: ## Run test-race on the queue, the state and the workers.
	@$(MAKE) --no-print-directory test-race PKG="./server/internal/queue ./server/internal/state ./server/internal/worker"

.PHONY: test-kube
test-kube: engine controlplane ## Run the tests that need an API server, on a released Kubernetes from conda-forge.
	@$(call run_on,$(KUBE_PACKAGES),$(ON_RELEASED_KUBERNETES) $(call go_test,kube) -shuffle=on -timeout 30m -parallel=8)

.PHONY: test-deployers
test-deployers: engine controlplane $(HELM) ## Run releases and rollbacks of the real Helm and kubectl beside the server, the source and the agent.
	@PATH="$(dir $(HELM)):$$PATH" $(ON_RELEASED_KUBERNETES) $(call go_test,deployers) -v -count=1 -timeout 20m -parallel=6 \
	  ./clients/kubernetes -run '^Test(Helm|ClientSideApply|PodThatStartsTooSmall|PodThatAPolicyRefuses|DaemonSetHasASize)' $(ARGS)

.PHONY: test-kubedev
test-kubedev: engine $(KUBEDEV) ## Run them on a newer Kubernetes with more controllers, and with the race detector.
	@$(call run_on,$(KUBE_PACKAGES),$(call race_test,kubedev) -parallel=8)

TARGET ?= test

.PHONY: deflake
deflake: ## Repeat tests until they fail: make deflake TARGET=test-race PKG=./server ARGS="-run NAME".
	@run=1; while GOFLAGS="$$GOFLAGS -count=1" $(MAKE) --no-print-directory $(TARGET); do run=$$((run + 1)); done; \
	  echo "run $$run failed" >&2; exit 1

.PHONY: test-native
test-native: build engine released $(NATIVE_SERVER) ## Run the storage contract, two shards and the migrations against ClickHouse's own TCP server.
	@export TIDEMARK_NATIVE_CLICKHOUSE=$(NATIVE_SERVER); \
	  $(call go_test,native) -count=1 ./server/servertest $(ARGS); \
	  $(call go_test,native) -count=1 ./storage/clickhouse ./internal/e2e/compat -run 'TestShards$$|TestReplication$$|NativeServer' $(ARGS)

.PHONY: test-clickhouse
test-clickhouse: ## Run the storage contract on your ClickHouse: ADDR=HOST:PORT or a DSN without a database, and CLUSTER=NAME if it is one.
	@test -n "$$ADDR" || { echo "name the server: make test-clickhouse ADDR=localhost:9000" >&2; exit 2; }
	@TIDEMARK_CLICKHOUSE_ADDR="$$ADDR" TIDEMARK_CLICKHOUSE_CLUSTER="$${CLUSTER:-}" go test -count=1 -timeout 30m -v -run /clickhouse -skip OnShards ./server/servertest

# Each folder of internal/e2e is a suite. NEEDS_ has its tools, ENV_ its variables, FLAGS_ its flags, and BEFORE_ a check to run first.
NEEDS_access     = controlplane
ENV_access       = $(ON_RELEASED_KUBERNETES)
NEEDS_chart      = build last-release $(HELM) controlplane
ENV_chart        = $(ON_RELEASED_KUBERNETES)
BEFORE_chart     = $(HELM) lint --quiet --strict deploy/helm/tidemark --set image.repository=tidemark
FLAGS_chart      = -parallel=3 -cloudnative-pg "$(call module_dir,$(CLOUDNATIVE_PG))"
NEEDS_compat     = build released $(BUF) $(HELM) controlplane
ENV_compat       = $(ON_RELEASED_KUBERNETES)
FLAGS_compat     = -parallel=4
NEEDS_docs       = controlplane $(KUBECTL) $(GRPCURL)
ENV_docs         = $(ON_RELEASED_KUBERNETES)
NEEDS_groups     = build $(KUBEDEV)
FLAGS_groups     = -parallel=8
NEEDS_karpenter  = build controlplane $(HELM) $(KARPENTER)
ENV_karpenter    = $(ON_RELEASED_KUBERNETES) TIDEMARK_KARPENTER=$(KARPENTER)
FLAGS_karpenter  = -v -timeout 45m -parallel=64 $(OWN_NETWORK) -logs $(CURDIR)/build/karpenter
BEFORE_karpenter = rm -rf build/karpenter
NEEDS_neighbours = build $(HELM) $(KUBEDEV)
BEFORE_neighbours = go build -C internal/e2e/neighbours -o $(CURDIR)/build/vpa-updater k8s.io/autoscaler/vertical-pod-autoscaler/pkg/updater
FLAGS_neighbours = -parallel=4
NEEDS_node       = build $(REAL_NODE) $(STATE_METRICS)
FLAGS_node       = $(NODE_FLAGS) -kube-state-metrics $(STATE_METRICS)
NEEDS_sdk        = $(BUF) $(GO_PLUGINS)

NODE_FLAGS = -v -tools $(NODE_TOOLS) -kubelet $(KUBELET) -tidemark $(CURDIR)/build/tidemark -logs $(CURDIR)/build/node
test_node = cd internal/e2e/node && $(call go_test,$1) . $(NODE_FLAGS)

.PHONY: e2e
e2e: export PATH := $(CURDIR)/build:$(dir $(HELM)):$(dir $(GRPCURL)):$(dir $(BUF)):$(dir $(GO_PLUGINS)):$(PYTHON_CHECKERS):$(PATH)
e2e: engine $(NEEDS_$(SUITE))
	@$(BEFORE_$(SUITE))
	@cd internal/e2e/$(SUITE) && $(ENV_$(SUITE)) $(if $(filter -race,$(ARGS)),CGO_ENABLED=1) \
	  $(call go_test,$(SUITE)) -count=1 -timeout 30m . $(FLAGS_$(SUITE)) $(ARGS)

E2E_TARGETS := $(addprefix test-,access chart compat docs groups karpenter neighbours node safety)

.PHONY: $(E2E_TARGETS)
test-access: ## Check roles, tokens and TLS. ARGS=-race adds the race detector, as in any of these suites.
test-chart: ## Install the Helm chart and the example manifests on a real API server, and run their pods.
test-compat: ## Open the data of every release, and check the interfaces, clients and examples of the last.
test-docs: ## Check the manual, run the commands of the README and the guides, and run the dashboard's queries against Prometheus.
test-groups: ## Resize groups while processes are killed. TIDEMARK_TIDB_CRD=FILE uses TiDB's own CRD.
test-karpenter: ## Run the chart beside the real Karpenter, with played kubelets. ARGS="-run /boost" runs one case.
test-neighbours: ## Run VPA's updater and admission controller, and KEDA's client, against their agents.
test-node: ## Run all scenarios against a real kubelet in QEMU. ARGS="-run TestNode/leak" runs one.
test-safety: ## Check the brake and holds through restarts and outages.
$(E2E_TARGETS): test-%:
	@$(MAKE) --no-print-directory e2e SUITE=$*

.PHONY: test-databases record-loads test-exporters
test-databases: $(REAL_NODE) $(DATABASES)/data.img $(STATE_METRICS) build engine ## Run PostgreSQL, MariaDB, Redis and a JVM on the real node.
	@$(call test_node,databases) -count=1 -timeout 120m -databases $(DATABASES) -kube-state-metrics $(STATE_METRICS) -run TestDatabases $(ARGS)

record-loads: $(REAL_NODE) $(DATABASES)/data.img ## Record the kernel's counters under many loads, for the tests of thrashing (45 minutes).
	@$(call test_node,record-loads) -count=1 -timeout 90m -databases $(DATABASES) -run TestRecordLoads -recording $(CURDIR)/internal/kube/testdata/loads.csv $(ARGS)

test-exporters: $(NODE_TOOLS)/disk.img $(DATABASES)/data.img $(EXPORTERS)/mongodb/bin/mongod ## Check the descriptions of engines against real ones and their exporters.
	@$(call test_node,databases) -count=1 -databases $(DATABASES) -exporters $(EXPORTERS) -run TestExporters $(ARGS)

.PHONY: test-sequences
test-sequences: engine ## Check the brake and holds under 200 sequences of restarts, outages and absent agents.
	@$(call go_test,safety) -count=1 -timeout 60m ./internal/e2e/safety -run AbsentAgents -seeds 200

.PHONY: test-guarantees
test-guarantees: ## Check the agent's seven guarantees in 300 random sequences on the simulated cluster.
	@GOGC=400 $(call go_test,guarantees) -count=1 -timeout 60m ./clients/kubernetes/internal/simulation -run Guarantees -sequences 300 $(ARGS)

.PHONY: test-source-scale
test-source-scale: build engine controlplane ## Measure the memory of the Kubernetes source and agent with 10,000 pods.
	@$(ON_RELEASED_KUBERNETES) $(call go_test,source-scale) -v -count=1 -timeout 30m -run TenThousandPods ./sources/kubernetes

.PHONY: test-bench
test-bench: ## Test the benchmarks, which are a separate module.
	@cd bench && $(call go_test,bench) ./...

# The last step of .ci/run fails if a test has run in none of the suites that wrote to the folders in RESULTS, and belongs to none in
# LEFT_OUT. record-loads is always left out, because it writes the input of other tests.
.PHONY: audit
audit:
	@go run ./internal/testenv/audit $(RESULTS) record-loads $(LEFT_OUT)

.PHONY: gotestsum
gotestsum: $(GOTESTSUM)
