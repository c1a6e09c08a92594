# The tools for the Helm chart.
HELM_VERSION := 4.2.0

HELM    := $(TOOLS)/helm/$(HELM_VERSION)-$(KUBERNETES_VERSION)/bin/helm
KUBECTL := $(dir $(HELM))kubectl

$(HELM):
	@$(once); $(call conda,kubernetes-helm=$(HELM_VERSION) kubernetes-client=$(KUBERNETES_VERSION))

$(KUBECTL): | $(HELM)
