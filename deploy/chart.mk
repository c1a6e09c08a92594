# The tools and tests of the Helm chart.
HELM_VERSION := 4.2.0

HELM    := $(TOOLS)/helm/$(HELM_VERSION)-$(NODE_KUBERNETES_VERSION)/bin/helm
KUBECTL := $(dir $(HELM))kubectl

$(HELM):
	@command -v micromamba >/dev/null || { echo "install micromamba: it fetches helm and kubectl from conda-forge" >&2; exit 1; }
	@micromamba create -q -y -p $(abspath $(@D)/..) --override-channels -c conda-forge \
	  kubernetes-helm=$(HELM_VERSION) kubernetes-client=$(NODE_KUBERNETES_VERSION) >&2

$(KUBECTL): | $(HELM)

.PHONY: test-chart
test-chart: build engine released $(HELM) $(KUBE_APISERVER) ## Install the Helm chart and the example manifests on a real API server, and run their pods.
	@$(HELM) lint --quiet --strict deploy/helm/tidemark --set image.repository=tidemark
	@PATH="$(CURDIR)/build:$(dir $(HELM)):$$PATH" TIDEMARK_TEST_CHART=1 TIDEMARK_KUBE_APISERVER=$(KUBE_APISERVER) \
	  go test -count=1 -timeout 20m -parallel=3 ./internal/e2e/chart $(ARGS)
