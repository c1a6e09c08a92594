# The tools for the Helm chart.
HELM_VERSION := 4.2.0

HELM    := $(TOOLS)/helm/$(HELM_VERSION)-$(NODE_KUBERNETES_VERSION)/bin/helm
KUBECTL := $(dir $(HELM))kubectl

$(HELM):
	@command -v micromamba >/dev/null || { echo "install micromamba: it fetches helm and kubectl from conda-forge" >&2; exit 1; }
	@micromamba create -q -y -p $(abspath $(@D)/..) --override-channels -c conda-forge \
	  kubernetes-helm=$(HELM_VERSION) kubernetes-client=$(NODE_KUBERNETES_VERSION) >&2

$(KUBECTL): | $(HELM)
