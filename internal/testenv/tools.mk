# The tools that make installs. They are kept in the user's cache, so that all clones share them, and .tools is a link to that.
# Each lies under its version, or under a checksum of its inputs, since the times of files differ from clone to clone. A new version
# is thus a new target, and two branches never overwrite each other's tools. Nothing removes old versions.
GOLANGCI_LINT_VERSION      := v2.16.0
GOTESTSUM_VERSION          := v1.13.0
GRPCURL_VERSION            := 1.9.3
PROTOC_GEN_GO_VERSION      := v1.36.12
PROTOC_GEN_GO_GRPC_VERSION := v1.6.2
GRPC_GATEWAY_VERSION       := v2.35.0
BUF_VERSION                := 1.76.0
# The released Kubernetes of the gate, and of the real node's scenarios about the bug in its kubelet.
KUBERNETES_VERSION         := 1.34.3
ETCD_VERSION               := 3.4.16
# The newer Kubernetes that kubedev is compiled from, and so are the real node's kubelet and control plane.
KUBEDEV_VERSION            := $(shell sed -n 's|^\tk8s.io/kubernetes ||p' internal/testenv/kubedev/go.mod)
KARPENTER_VERSION          := $(shell awk '$$1 == "sigs.k8s.io/karpenter" {print $$2}' internal/testenv/karpenter/go.mod)
# The first ClickHouse whose library can start its own TCP server.
NATIVE_ENGINE_VERSION      := 26.7.3-stable.1
# What the real node runs, and `make test-exporters` beside Debian's packages.
NODE_DEBIAN_SUITE          := trixie
KUBE_STATE_METRICS_VERSION := v2.21.0
MONGODB_VERSION            := 8.3.7
MONGODB_EXPORTER_VERSION   := v0.47.2
MEMCACHED_EXPORTER_VERSION := v0.18.0

HOST       := $(shell go env GOHOSTOS)_$(shell go env GOHOSTARCH)
USER_CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/$(if $(filter darwin_%,$(HOST)),Library/Caches,.cache))
TOOLS      := $(USER_CACHE)/tidemark/tools

# $(call checksum,FILES) names a tool that is made of files of this repository.
checksum = $(firstword $(shell cat $1 | cksum))

NODE_INPUTS      := $(addprefix internal/e2e/node/testdata/,build.sh guest-init.sh hog.c) deploy/image/apt.sh
DATABASES_INPUTS := $(addprefix internal/e2e/node/testdata/,databases.sh Fill.java reader.c latency.c) deploy/image/apt.sh
KUBEDEV_INPUTS   := $(sort $(wildcard internal/testenv/kubedev/*.go internal/testenv/kubedev/go.*))

GOLANGCI_LINT := $(TOOLS)/golangci-lint/$(GOLANGCI_LINT_VERSION)/golangci-lint
GOTESTSUM     := $(TOOLS)/gotestsum/$(GOTESTSUM_VERSION)/gotestsum
GRPCURL       := $(TOOLS)/grpcurl/$(GRPCURL_VERSION)/bin/grpcurl
GO_PLUGINS    := $(TOOLS)/protoc-gen/$(PROTOC_GEN_GO_VERSION)-$(PROTOC_GEN_GO_GRPC_VERSION)/protoc-gen-go
HTTP_PLUGINS  := $(TOOLS)/grpc-gateway/$(GRPC_GATEWAY_VERSION)/protoc-gen-openapiv2
BUF           := $(TOOLS)/buf/$(BUF_VERSION)/node_modules/.bin/buf
KUBERNETES    := $(TOOLS)/kubernetes/$(KUBERNETES_VERSION)-$(ETCD_VERSION)/bin/kube-apiserver
KUBEDEV       := $(TOOLS)/kube-apiserver/$(KUBEDEV_VERSION)-$(call checksum,$(KUBEDEV_INPUTS))/kubedev
KARPENTER     := $(TOOLS)/karpenter/$(KARPENTER_VERSION)-$(call checksum,internal/testenv/karpenter/go.mod)/karpenter
NODE_TOOLS    := $(TOOLS)/node/$(KUBERNETES_VERSION)-$(NODE_DEBIAN_SUITE)-$(call checksum,$(NODE_INPUTS))
KUBELET       := $(TOOLS)/kubelet/$(KUBEDEV_VERSION)-$(call checksum,internal/testenv/kubedev/go.mod)/bin/kubelet
STATE_METRICS := $(TOOLS)/kube-state-metrics/$(KUBE_STATE_METRICS_VERSION)/kube-state-metrics
DATABASES     := $(TOOLS)/databases/$(NODE_DEBIAN_SUITE)-$(call checksum,$(DATABASES_INPUTS))
EXPORTERS     := $(TOOLS)/exporters/$(MONGODB_VERSION)-$(MONGODB_EXPORTER_VERSION)-$(MEMCACHED_EXPORTER_VERSION)

# What a suite needs to start the real node.
REAL_NODE := $(NODE_TOOLS)/disk.img $(KUBELET)

# The embedded ClickHouse engine; any process of ours that needs it looks here first.
ENGINES    := storage/engine/libchdb/packages.txt
engine_path = $(addprefix $(TOOLS)/chdb/,$(shell awk '$$1 == "$1" {print $$3 "/node_modules/" $$2 "/libchdb.so"}' $(ENGINES)))
CHDB       := $(call engine_path,$(HOST))
export CHDB_LIB_PATH := $(CHDB)

NATIVE_ENGINE := $(TOOLS)/native-clickhouse/$(NATIVE_ENGINE_VERSION)/node_modules/$(shell awk '$$1 == "$(HOST)" {print $$2}' $(ENGINES))/libchdb.so
NATIVE_SERVER := $(dir $(NATIVE_ENGINE))nativeserver-$(call checksum,internal/testenv/nativeserver/main.go)

RELEASE_DIRS := $(addprefix $(TOOLS)/releases/,$(RELEASES))
LAST_RELEASE := $(lastword $(RELEASE_DIRS))
export TIDEMARK_RELEASES     := $(subst $() ,:,$(RELEASE_DIRS))
export TIDEMARK_LAST_RELEASE := $(LAST_RELEASE)

# Tests start the API server that this variable names. It is kubedev, unless a suite puts $(ON_RELEASED_KUBERNETES) before its command.
export TIDEMARK_KUBE_APISERVER := $(KUBEDEV)
ON_RELEASED_KUBERNETES := TIDEMARK_KUBE_APISERVER=$(CURDIR)/build/controlplane TIDEMARK_KUBERNETES_BIN=$(dir $(KUBERNETES))

# $(call lock,NAME) waits for a lock that all clones share, and holds it until the shell ends. macOS has no flock, and goes without.
lock = mkdir -p $(TOOLS)/.locks; exec 9>$(TOOLS)/.locks/$1; if command -v flock >/dev/null; then flock 9; fi

# $(once) begins the recipe of a tool, on the same line. Another suite or clone may be installing the same tool just now, so it waits
# for that one, and then ends the recipe if the tool is there.
once = $(call lock,$(subst /,-,$(@:$(TOOLS)/%=%))); if test -e $@; then exit 0; fi

# $(call conda,PACKAGES) installs packages of conda-forge for a target that is one of their programs, PREFIX/bin/NAME.
conda = command -v micromamba >/dev/null || { echo "install micromamba: it fetches $(@F) from conda-forge" >&2; exit 1; }; \
  rm -rf $(abspath $(@D)/..); micromamba create -q -y -p $(abspath $(@D)/..) --override-channels -c conda-forge $1 >&2

# A .tools that is a folder holds an older checkout's own copies of the tools, which nothing uses any more.
.PHONY: .tools
.tools:
	@if [[ ! $@ -ef $(TOOLS) ]]; then mkdir -p $(TOOLS) && rm -rf $@ && ln -s $(TOOLS) $@; fi

.PHONY: engine
engine: .tools $(CHDB) ## Download the embedded ClickHouse for the demo and the tests.

# These unpack releases into .tools/releases, and build them there. Only the tests of stored data need more than the last.
.PHONY: released last-release
released: .tools $(addsuffix /tidemark,$(RELEASE_DIRS))
last-release: .tools $(LAST_RELEASE)/tidemark

.PHONY: controlplane
controlplane: $(KUBERNETES)
	@go build -o build/controlplane ./internal/testenv/controlplane

$(KUBERNETES):
	@$(once); $(call conda,kubernetes-server=$(KUBERNETES_VERSION) etcd=$(ETCD_VERSION))

# build_kubernetes compiles in kubedev's module. Its flags set the version that the programs report, as in the released ones.
build_kubernetes = version=$(KUBEDEV_VERSION); minor=$${version\#v1.}; package=k8s.io/component-base/version; \
  nice go build -C internal/testenv/kubedev \
    -ldflags "-s -w -X $$package.gitVersion=$$version -X $$package.gitMajor=1 -X $$package.gitMinor=$${minor%%.*}"

$(KUBEDEV):
	@echo "building kubedev, which contains kube-apiserver (once, a few minutes)" >&2
	@$(once); $(build_kubernetes) -o $@ .

# A kubelet must not be newer than its API server, so the control plane is built beside it. They are the tools of the module.
# Go names etcd after its package. The folder gets its name last, so that an interrupted build leaves no kubelet without the others.
$(KUBELET):
	@echo "building the kubelet and its control plane (once, ten minutes or more)" >&2
	@$(once); $(build_kubernetes) -o $(@D).partial/ tool; \
	  mv $(@D).partial/server $(@D).partial/etcd; \
	  mv $(@D).partial $(@D)

# Its CRDs go into a folder beside it.
$(KARPENTER):
	@echo "building Karpenter with its kwok provider (once, a few minutes)" >&2
	@$(once); source="$(call module_dir,sigs.k8s.io/karpenter@$(KARPENTER_VERSION))"; \
	  mkdir -p $(@D)/crds; install -m 644 "$$source"/{pkg,kwok}/apis/crds/karpenter.*.yaml $(@D)/crds; \
	  nice go build -C internal/testenv/karpenter -ldflags='-s -w' -o $@ sigs.k8s.io/karpenter/kwok

$(TOOLS)/releases/%/tidemark:
	@git cat-file -e $(COMMIT_$*) || { echo "the commit $(COMMIT_$*) is missing: run git fetch --unshallow" >&2; exit 1; }
	@$(once); rm -rf $(@D); mkdir -p $(@D); \
	  git archive $(COMMIT_$*) | tar -x -C $(@D); \
	  go build -C $(@D) -buildvcs=false -ldflags "-X main.version=$*" -o tidemark ./cmd/tidemark

$(NODE_TOOLS)/disk.img:
	@echo "building the test node (once, 1.4 GB on disk)" >&2
	@$(once); $(firstword $(NODE_INPUTS)) $(NODE_TOOLS) $(KUBERNETES_VERSION) $(NODE_DEBIAN_SUITE) >&2

$(DATABASES)/data.img:
	@echo "building the databases of the test node (once, 6 GB on disk)" >&2
	@$(once); $(firstword $(DATABASES_INPUTS)) $(DATABASES) $(NODE_DEBIAN_SUITE) >&2

$(EXPORTERS)/mongodb/bin/mongod:
	@$(once); export GOBIN=$(EXPORTERS); \
	  go install github.com/percona/mongodb_exporter@$(MONGODB_EXPORTER_VERSION); \
	  go install github.com/prometheus/memcached_exporter/cmd/memcached_exporter@$(MEMCACHED_EXPORTER_VERSION); \
	  $(call conda,mongodb=$(MONGODB_VERSION))

# Without optimization, which compiles faster.
$(STATE_METRICS):
	@echo "building kube-state-metrics (once, a few minutes)" >&2
	@$(once); GOBIN=$(@D) nice go install -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' k8s.io/kube-state-metrics/v2@$(KUBE_STATE_METRICS_VERSION)

$(NATIVE_ENGINE):
	@echo "fetching ClickHouse $(NATIVE_ENGINE_VERSION)" >&2
	@$(once); npm install --silent --no-audit --no-fund --ignore-scripts --prefix $(TOOLS)/native-clickhouse/$(NATIVE_ENGINE_VERSION) \
	  @chdb/$(notdir $(@D))@$(NATIVE_ENGINE_VERSION) >&2

$(NATIVE_SERVER): | $(NATIVE_ENGINE)
	@$(once); go build -o $@ ./internal/testenv/nativeserver

$(BUF):
	@$(once); npm install --silent --no-audit --no-fund --prefix $(TOOLS)/buf/$(BUF_VERSION) @bufbuild/buf@$(BUF_VERSION) >&2

# The linter can read only the Go that it was compiled with, and conda-forge's build is older than ours.
$(GOLANGCI_LINT):
	@echo "building golangci-lint (once, a few minutes)" >&2
	@$(once); GOBIN=$(@D) go install -ldflags='-s -w' github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION)

$(GRPCURL):
	@$(once); $(call conda,grpcurl=$(GRPCURL_VERSION))

$(GOTESTSUM):
	@$(once); GOBIN=$(@D) go install gotest.tools/gotestsum@$(GOTESTSUM_VERSION)

# Each of these two targets is the plugin that is installed last.
$(HTTP_PLUGINS):
	@$(once); export GOBIN=$(@D); \
	  go install github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-grpc-gateway@$(GRPC_GATEWAY_VERSION); \
	  go install github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv2@$(GRPC_GATEWAY_VERSION)

$(GO_PLUGINS):
	@$(once); export GOBIN=$(@D); \
	  go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@$(PROTOC_GEN_GO_GRPC_VERSION); \
	  go install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO_VERSION)
