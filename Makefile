# Everything a contributor needs. Make installs the tools itself, as internal/testenv/tools.mk describes.
SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

# Everything is compiled as a release is, so that the build cache holds each package once, and no C compiler is needed. Only the
# race detector turns cgo on again.
export CGO_ENABLED := 0
export GOFLAGS     := $(filter-out -trimpath,$(shell go env GOFLAGS)) -trimpath

PROTOVALIDATE_VERSION := v1.2.2
GOOGLE_GAX_VERSION    := 5.0.8
UPLOT_VERSION         := 1.6.32

# The releases, oldest first, and their commits. Every build opens the stored data of all of them. It keeps what the manual of the last
# one shows, unless the changelog names the break.
RELEASES     := 0.1.0 0.2.0 0.3.0 0.4.0 0.5.0 0.6.0 0.7.0
COMMIT_0.1.0 := 41cfa5b
COMMIT_0.2.0 := 86de13a
COMMIT_0.3.0 := cb38abe
COMMIT_0.4.0 := 0e2d16d
COMMIT_0.5.0 := d9844cc1
COMMIT_0.6.0 := 4f76a123
COMMIT_0.7.0 := 0050a21e
# The buf module with what KEDA calls, which is no part of the API.
SCALER_PROTO := clients/relay/keda
# Which packages `make test`, `make test-slow`, `make test-race`, `make fuzz` and `make lint` look at.
PKG ?= ./...
# What `make demo`, the test suites and some benchmarks are given.
ARGS ?=
# Recorded usage of real services, for `make bench-quality`, `make bench-elastic` and `make bench-waste`.
TRACES ?=
# How long each fuzz target runs in `make fuzz`.
FUZZTIME ?= 10s

VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)

include internal/testenv/tools.mk
include clients/kubernetes/operators.mk
include deploy/chart.mk
include deploy/dist.mk
include deploy/image.mk
include examples/sdk.mk
include internal/testenv/suites.mk

.PHONY: help
help: ## Show this help.
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | awk -F':.*## ' '{printf "  %-18s %s\n", $$1, $$2}'

.PHONY: build
build: ## Build build/tidemark.
	@test -e build/tidemark || echo "building build/tidemark (the first build takes a few minutes)" >&2
	@set -o pipefail; count=0; go build -v -ldflags "-X main.version=$(VERSION)" -o build/tidemark ./cmd/tidemark 2>&1 | \
	  while IFS= read -r line; do \
	    if [[ $$line == *[[:space:]]* ]]; then echo "$$line"; elif (( ++count % 50 == 0 )); then echo "compiled $$count packages"; fi; \
	  done >&2

.PHONY: demo
demo: build engine ## Run everything on a simulated fleet. ARGS="--once --json" runs it once and prints the result.
	@exec build/tidemark demo $(ARGS)

.PHONY: docs
docs: export UPDATE_DOCS := 1
docs: engine ## Generate the reference pages: flags, policy fields, metrics and reason codes; and schema.sql.
	@go test -count=1 -run 'ListsEvery|ListEvery' ./cmd/tidemark ./recommender/policy ./recommender/reason ./storage/clickhouse
	@$(MAKE) --no-print-directory test-docs ARGS="-run 'Monitoring|Alerts'"

.PHONY: bench-quality
bench-quality: ## Compare our profiles with VPA on the recorded usage in TRACES. ARGS="--quick --recordings google2011-month" plays less.
	@cd bench && go run ./quality --traces "$(abspath $(TRACES))" --out "$(CURDIR)/build/bench/quality.json" $(ARGS)

.PHONY: bench-elastic
bench-elastic: ## Play the CPU demand in TRACES under a limit, against our rules and others. ARGS="--jitter 1" throttles at low usage.
	@test -n "$(TRACES)" || { echo "name the recordings with TRACES=DIR: docs/reference/evidence.md says where to get them" >&2; exit 2; }
	@cd bench && go run ./elastic --traces "$(abspath $(TRACES))" --out "$(CURDIR)/build/bench/elastic.json" $(ARGS)

.PHONY: bench-waste
bench-waste: ## Measure how much waste our defaults and VPA remove from a drawn fleet. TRACES is optional. ARGS="--seed 7 --seeds 5" draws others.
	@cd bench && go run ./waste --traces "$(abspath $(TRACES))" --out "$(CURDIR)/build/bench/waste.json" $(ARGS)

.PHONY: bench-sweep
bench-sweep: build engine ## Measure evaluations of 100,000 services, including ClickHouse, and the delay of signals.
	@cd bench && go run ./sweep --tidemark "$(CURDIR)/build/tidemark" --out "$(CURDIR)/build/bench/sweep.json"

.PHONY: bench-sweep-cost
bench-sweep-cost: build engine last-release ## Measure the CPU time of a sweep of 10,000 services, in turn with the last release.
	@cd bench && go run ./sweep --tidemark "$(CURDIR)/build/tidemark" --release "$(LAST_RELEASE)/tidemark" --services 10000 \
	  --out "$(CURDIR)/build/bench/sweep-cost.json" $(ARGS)

.PHONY: bench-commands
bench-commands: build engine ## Measure the CPU of commands and routes for 200 and 2,000 services, and the memory beside watchers that do not read.
	@cd bench && go run ./commands --tidemark "$(CURDIR)/build/tidemark" --out "$(CURDIR)/build/bench/commands.json" $(ARGS)

.PHONY: bench-fleet
bench-fleet: build engine last-release ## Measure 10,000 and 100,000 services in operation, in turn with the last release (two hours; ARGS="--services 50000" on slow cores).
	@cd bench && go run ./fleet --tidemark "$(CURDIR)/build/tidemark" --release "$(LAST_RELEASE)/tidemark" \
	  --out "$(CURDIR)/build/bench/fleet.json" $(ARGS)

VPA_MODULE := k8s.io/autoscaler/vertical-pod-autoscaler

# VPA is built with the dependencies of the benchmarks, so that the packages of Kubernetes are compiled only once. It does
# not compile with our newer client of Prometheus, so a copy of go.mod gives it the version that it asks for.
.PHONY: vpa
vpa:
	@mkdir -p build; cp bench/go.mod build/vpa.mod; cp bench/go.sum build/vpa.sum
	@go mod edit -replace github.com/prometheus/client_golang=github.com/prometheus/client_golang@v1.24.1 build/vpa.mod
	@go build -C bench -mod=mod -modfile ../build/vpa.mod -o ../build/vpa/ $(VPA_MODULE)/pkg/{recommender,updater,admission-controller}

# VPA's admission controller listens on all addresses, so the benchmark gets a network of its own.
.PHONY: bench-peer
bench-peer: build engine controlplane vpa last-release ## Measure the whole system on 3,000 workloads, in turn with the last release and VPA (40 minutes).
	@cd bench && $(ON_RELEASED_KUBERNETES) go run $(OWN_NETWORK) ./peer --tidemark "$(CURDIR)/build/tidemark" --release "$(LAST_RELEASE)/tidemark" \
	  --vpa "$(CURDIR)/build/vpa" --vpa-crds "$$(go list -m -f '{{.Dir}}' $(VPA_MODULE))/deploy/vpa-v1-crd-gen.yaml" \
	  --out "$(CURDIR)/build/bench/peer.json" $(ARGS)

.PHONY: bench-burst
bench-burst: build controlplane vpa ## Measure the webhook beside VPA's, while a rescued Deployment with a PriorityClass grows to 500 pods.
	@cd bench && $(ON_RELEASED_KUBERNETES) go run $(OWN_NETWORK) ./peer --tidemark "$(CURDIR)/build/tidemark" --burst \
	  --vpa "$(CURDIR)/build/vpa" --vpa-crds "$$(go list -m -f '{{.Dir}}' $(VPA_MODULE))/deploy/vpa-v1-crd-gen.yaml" \
	  --out "$(CURDIR)/build/bench/burst.json" $(ARGS)

.PHONY: bench-sizings
bench-sizings: build engine controlplane ## Count the writes to the Sizings of 3,000 workloads, and time rescues while they are created.
	@cd bench && $(ON_RELEASED_KUBERNETES) go run ./peer --tidemark "$(CURDIR)/build/tidemark" --sizings --duration 1m \
	  --out "$(CURDIR)/build/bench/sizings.json" $(ARGS)

.PHONY: bench-scan
bench-scan: build engine last-release ## Measure what a scan of 300 workloads costs Prometheus, in turn with the last release. ARGS="--workloads 24" is quicker.
	@cd bench && go run ./scan --tidemark "$(CURDIR)/build/tidemark" --release "$(LAST_RELEASE)/tidemark" \
	  --out "$(CURDIR)/build/bench/scan.json" --page "$(CURDIR)/build/bench/scan.html" $(ARGS)

.PHONY: bench-bill
bench-bill: export PATH := $(CURDIR)/build:$(dir $(HELM)):$(PATH)
bench-bill: engine $(NEEDS_karpenter) $(STATE_METRICS) ## Compare scan's estimate of eight fleets with the bill under the real Karpenter (45 minutes). ARGS="-seed 2" draws others.
	@rm -rf build/bill
	@cd bench/bill && $(ENV_karpenter) TIDEMARK_SUITE=bill go test -vet=off -v -bench . -benchtime 1x $(OWN_NETWORK) -timeout 3h . \
	  -kube-state-metrics $(STATE_METRICS) -logs $(CURDIR)/build/bill -out $(CURDIR)/build/bench/bill.json $(ARGS)

.PHONY: bench-wave
bench-wave: export PATH := $(CURDIR)/build:$(dir $(HELM)):$(PATH)
bench-wave: $(NEEDS_karpenter) ## Compare the profiles balanced and live in a daily wave of CPU, under the real Karpenter (12 minutes). ARGS="-seed 2" draws another fleet.
	@rm -rf build/wave
	@cd bench/wave && $(ENV_karpenter) TIDEMARK_SUITE=wave go test -vet=off -v -bench . -benchtime 1x $(OWN_NETWORK) -timeout 3h . \
	  -logs $(CURDIR)/build/wave -out $(CURDIR)/build/bench/wave.json $(ARGS)

.PHONY: bench-console
bench-console: build engine console-deps ## Measure the console in Chromium with 100,000 services. ARGS="--services 2000" is quicker.
	@cd bench && go run ./console --tidemark "$(CURDIR)/build/tidemark" --out "$(CURDIR)/build/bench/console.json" $(ARGS)

.PHONY: torture
torture: build engine controlplane ## Cut the power, kill and pause servers and ClickHouse, and check that nothing is lost. ARGS="--faults pause" chooses.
	@cd bench && $(ON_RELEASED_KUBERNETES) go run ./torture --tidemark "$(CURDIR)/build/tidemark" $(ARGS)

.PHONY: soak
soak: build engine controlplane ## Create and delete workloads for 30 minutes, and check that nothing grows.
	@cd bench && $(ON_RELEASED_KUBERNETES) $(call go_test,soak) -v -count=1 -timeout 0 ./soak -tidemark "$(CURDIR)/build/tidemark" $(ARGS)

# By default, Go shrinks each input that reaches new code for up to a minute, which would leave no time to try others. A target
# that ends with "context deadline exceeded" and writes no failing input has met a race in Go's fuzzer: https://go.dev/issue/75804.
.PHONY: fuzz
fuzz: ## Fuzz each parser for FUZZTIME.
	@status=0; for package in $$(go list $(PKG) | sed "s|^$$(go list -m)|.|"); do \
	  for target in $$(grep -hos '^func Fuzz[[:alnum:]_]*' $$package/*_test.go | cut -c6-); do \
	    echo "$$package $$target"; go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 20x $$package || status=1; \
	  done; \
	done; exit $$status

# The linter's cache saves minutes in a new clone, but it names files by the path at which it first saw them. In another clone, the
# linter could not read their nolint comments or tell which lines are new. So all clones copy their sources to one path, one at a time.
LINTER_DIR := $(TOOLS)/golangci-lint/$(GOLANGCI_LINT_VERSION)-work
LINTED     := $(LINTER_DIR)/copy
enter_copy  = $(call lock,lint); rm -rf $(LINTED); mkdir -p $(LINTED); \
  git ls-files --cached --others --exclude-standard | grep -vxFf <(git ls-files --deleted) | tar -cf - -T - | tar -xf - -C $(LINTED); \
  echo "gitdir: $$(git rev-parse --absolute-git-dir)" >$(LINTED)/.git; \
  export GOLANGCI_LINT_CACHE=$(LINTER_DIR)/cache GIT_OPTIONAL_LOCKS=0; cd $(LINTED)

.PHONY: lint
lint: $(GOLANGCI_LINT) $(BUF) ## Check the code and the API for style, common mistakes and forbidden imports.
	@$(enter_copy); $(GOLANGCI_LINT) run $(PKG)
	@$(BUF) lint
	@$(BUF) format --diff --exit-code proto
	@$(BUF) lint $(SCALER_PROTO)
	@$(BUF) format --diff --exit-code $(SCALER_PROTO)

# The Go modules beside the main one. Only their lines that have changed since the last release are linted: the gate has seen the others
# when they were new, or they are older than this check.
MODULES       = $(patsubst %/go.mod,%,$(shell git ls-files --cached --others --exclude-standard '*/go.mod'))
LINTED_SINCE := $(COMMIT_$(lastword $(RELEASES)))

# The linter takes minutes to analyze the dependencies of a package, so it gets only those with new code. A module that uses the main one
# is also loaded, which shows if its go.mod has fallen behind.
.PHONY: lint-modules
lint-modules: $(GOLANGCI_LINT) ## Lint the new code of every other Go module.
	@$(enter_copy); for module in $(MODULES); do \
	  cd $(LINTED)/$$module; \
	  if grep -q 'github.com/tidemark-project/tidemark =>' go.mod; then go list -deps -test ./... >/dev/null; fi; \
	  new=$$(git diff --relative --name-only --diff-filter=d $(LINTED_SINCE) -- '*.go'; git ls-files --others --exclude-standard '*.go'); \
	  if [[ -z $$new ]]; then continue; fi; \
	  packages=$$(for file in $$new; do dirname "./$$file"; done | sort -u); \
	  echo "$$module:" $$packages; \
	  $(GOLANGCI_LINT) run --new-from-rev $(LINTED_SINCE) $$packages; \
	done

.PHONY: lint-scripts
lint-scripts: ## Check the shell scripts and the example alerts. It needs shellcheck and promtool on the PATH.
	@shellcheck --external-sources --source-path=SCRIPTDIR .ci/run $$(git ls-files '*.sh')
	@promtool check rules examples/prometheus/alerts.yaml

.PHONY: generate
generate: $(BUF) $(GO_PLUGINS) $(HTTP_PLUGINS) ## Generate the Go code and the OpenAPI description of the API.
	@PATH="$(dir $(GO_PLUGINS)):$(dir $(HTTP_PLUGINS)):$$PATH" $(BUF) generate
	@PATH="$(dir $(GO_PLUGINS)):$$PATH" $(BUF) generate --template $(SCALER_PROTO)/buf.gen.yaml

GENERATED := proto server/internal/gateway/generated $(SCALER_PROTO)/externalscaler

.PHONY: check-generate
check-generate: generate ## Fail when the committed generated code is not what generate makes.
	@test -z "$$(git status --porcelain -- $(GENERATED))" || \
	  { git status --short -- $(GENERATED); git diff -- $(GENERATED); echo "generated code differs: run make generate and commit"; exit 1; }

.PHONY: console
console: console-deps ## Build the console into server/internal/console/dist, and the assets of scan's page. Both are committed.
	@npm --prefix console run --silent build

.PHONY: check-console
check-console: console ## Lint and type-check the console, and fail when its committed build is out of date.
	@npm --prefix console run --silent lint
	@npm --prefix console run --silent check
	@git diff --stat --exit-code HEAD -- server/internal/console/dist internal/scan/page || { echo "run make console and commit"; exit 1; }

.PHONY: test-console
test-console: build engine console-deps ## Test the console in Chromium (on the PATH, or in CHROMIUM). ARGS="-g kill" selects tests.
	@cd console && npx playwright test --project=console $(ARGS)

.PHONY: screenshot
screenshot: build engine console-deps ## Run the demo and write docs/console.png.
	@cd console && npx playwright test --project=screenshot

.PHONY: console-deps
console-deps: console/node_modules/.package-lock.json $(BUF) ## Install the console's packages and generate its API client.
	@$(BUF) generate --template console/buf.gen.yaml

console/node_modules/.package-lock.json: console/package-lock.json
	@npm ci --loglevel error --no-audit --no-fund --prefix console >&2

.PHONY: vendor-proto
vendor-proto: ## Update the third-party API definitions from their pinned packages.
	@npm install --silent --no-audit --no-fund --prefix $(TOOLS)/vendor google-gax@$(GOOGLE_GAX_VERSION)
	@for file in rpc/status rpc/error_details; do \
	  install -m 644 $(TOOLS)/vendor/node_modules/google-gax/build/protos/google/$$file.proto third_party/googleapis/google/$$file.proto; \
	done
	@directory=$$(go mod download -json github.com/bufbuild/protovalidate@$(PROTOVALIDATE_VERSION) | sed -n 's/.*"Dir": "\(.*\)".*/\1/p'); \
	  install -m 644 $$directory/proto/protovalidate/buf/validate/validate.proto third_party/protovalidate/buf/validate/validate.proto

.PHONY: vendor-uplot
vendor-uplot: ## Update the chart library of the backtest report from its pinned package.
	@npm install --silent --no-audit --no-fund --prefix $(TOOLS)/vendor uplot@$(UPLOT_VERSION)
	@install -m 644 -t recommender/backtest/html/uplot $(addprefix $(TOOLS)/vendor/node_modules/uplot/,LICENSE dist/uPlot.iife.min.js dist/uPlot.min.css)

.PHONY: clean
clean: ## Remove everything that was built, but keep the tools.
	@rm -rf build dist
