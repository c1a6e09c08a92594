# The agent's tests against the CRDs and programs of operators, which come from the Go module proxy.
ALTINITY       := github.com/altinity/clickhouse-operator@v0.0.0-20260924113527-82498653e845
ARGO_ROLLOUTS  := github.com/argoproj/argo-rollouts@v1.9.0
CLOUDNATIVE_PG := github.com/cloudnative-pg/cloudnative-pg@v1.30.2
PERCONA        := github.com/percona/percona-server-mongodb-operator@v1.21.2
ZALANDO        := github.com/zalando/postgres-operator@v1.15.1

# A directory with the CRDs of TidbCluster, KafkaNodePool and StrimziPodSet. Without it, those kinds are skipped.
CRDS ?=

module_dir = $$(cd / && go mod download -json $1 | sed -n 's/.*"Dir": "\(.*\)".*/\1/p')
ROLLOUTS_CONTROLLER := $(TOOLS)/operators/$(notdir $(ARGO_ROLLOUTS))/rollouts-controller
CNPG_MANAGER        := $(TOOLS)/operators/$(notdir $(CLOUDNATIVE_PG))/manager
CLICKHOUSE_OPERATOR := $(TOOLS)/operators/$(notdir $(ALTINITY))/operator

# `go install` refuses a module that replaces others.
$(ROLLOUTS_CONTROLLER):
	@echo "building the controller of Argo Rollouts (once, several minutes)" >&2
	@$(once); nice go build -C "$(call module_dir,$(ARGO_ROLLOUTS))" -o $@ ./cmd/rollouts-controller

$(CLICKHOUSE_OPERATOR):
	@echo "building Altinity's operator (once, a few minutes)" >&2
	@$(once); nice go build -C "$(call module_dir,$(ALTINITY))" -mod=readonly -o $@ ./cmd/operator

$(CNPG_MANAGER):
	@echo "building CloudNativePG (once, a few minutes)" >&2
	@$(once); nice go build -C "$(call module_dir,$(CLOUDNATIVE_PG))" -mod=readonly -ldflags='-s -w' -o $@ ./cmd/manager

# The operators listen on all addresses, so the tests get a network of their own, with nothing but loopback.
OWN_NETWORK := -exec 'unshare --map-root-user --net sh -c "ip link set lo up && exec $$0 $$@"'

.PHONY: test-cnpg
test-cnpg: $(KUBEDEV) $(CNPG_MANAGER) ## Test the agent with the real CloudNativePG operator.
	@TIDEMARK_OPERATOR_CRDS="$(call module_dir,$(CLOUDNATIVE_PG))/config/crd/bases" TIDEMARK_CNPG=$(CNPG_MANAGER) \
	  $(call go_test,cnpg) -count=1 -timeout 20m -parallel=8 ./clients/kubernetes -run CloudNativePG $(ARGS) $(OWN_NETWORK)

.PHONY: test-operators
test-operators: $(KUBEDEV) $(ROLLOUTS_CONTROLLER) $(CLICKHOUSE_OPERATOR) ## Test the agent with the other operators' real CRDs and programs. CRDS=DIR adds TiDB and Strimzi.
	@crds="$(call module_dir,$(ALTINITY))/deploy/operator/parts:$(call module_dir,$(ARGO_ROLLOUTS))/manifests/crds"; \
	  crds+=":$(call module_dir,$(PERCONA))/config/crd/bases:$(call module_dir,$(ZALANDO))/manifests$(addprefix :,$(abspath $(CRDS)))"; \
	  TIDEMARK_OPERATOR_CRDS=$$crds TIDEMARK_ARGO_ROLLOUTS=$(ROLLOUTS_CONTROLLER) TIDEMARK_CLICKHOUSE_OPERATOR=$(CLICKHOUSE_OPERATOR) \
	  $(call go_test,operators) -v -count=1 -timeout 30m -parallel=4 ./clients/kubernetes -run Operator $(ARGS) $(OWN_NETWORK)
