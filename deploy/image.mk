# The container image, and the test that installs it; see docs/start/kubernetes.md.
IMAGE_DEBIAN_SUITE := trixie

# The image's name. Its tag defaults to the version.
IMAGE ?= tidemark
# What `make image` and `make image-push` build for.
ARCH   = $(shell go env GOHOSTARCH)
ARCHES = amd64 arm64
# An image with glibc and CA certificates, to use instead of Debian's packages.
BASE =

IMAGE_TOOL := build/image/image
IMAGE_TAR  := dist/tidemark_$(VERSION)_image_%.tar
# Named by the day, so that an old checkout gets Debian's security updates too.
IMAGE_ROOTFS := build/image/rootfs_%_$(IMAGE_DEBIAN_SUITE)_$(shell date -u +%F).tar
IMAGE_LICENSES := $(addprefix build/release/linux_%/,LICENSE THIRD_PARTY_LICENSES)

.PHONY: image
image: $(subst %,$(ARCH),$(IMAGE_TAR)) ## Build the container image into dist/. It needs no Docker.
	@echo $<

.PHONY: image-push
image-push: $(patsubst %,$(IMAGE_TAR),$(ARCHES)) ## Build the image for ARCHES and push it as IMAGE.
	@$(IMAGE_TOOL) push --image '$(IMAGE)' --version $(VERSION) $^

.PHONY: test-image
test-image: ## Test the image builder, which is a separate module.
	@cd deploy/image && $(call go_test,image) .

.PHONY: test-install
test-install: override IMAGE = tidemark
test-install: $(subst %,amd64,$(IMAGE_TAR)) $(REAL_NODE) $(HELM) ## Install the image with the chart on a real node.
	@$(call test_node,install) -run TestInstall -timeout 90m -tidemark $(CURDIR)/build/release/linux_amd64/tidemark \
	  -image $(CURDIR)/$< -tag $(VERSION) -helm $(HELM) $(ARGS)

$(IMAGE_TAR): $(IMAGE_TOOL) $(if $(BASE),,$(IMAGE_ROOTFS)) build/release/linux_%/libchdb.so build/release/linux_%/tidemark $(IMAGE_LICENSES) FORCE
	@echo "building $@" >&2
	@mkdir -p $(@D)
	@$(IMAGE_TOOL) build --image '$(IMAGE)' --arch $* --version $(VERSION) --output $@ \
	  $$(git log -1 --no-show-signature --format='--revision %H --created %cI' 2>/dev/null) \
	  $(if $(BASE),--base '$(BASE)',--rootfs $(subst %,$*,$(IMAGE_ROOTFS))) \
	  --program build/release/linux_$*/tidemark --engine build/release/linux_$*/libchdb.so $(subst %,$*,$(IMAGE_LICENSES))

.PRECIOUS: $(IMAGE_ROOTFS)
$(IMAGE_ROOTFS): deploy/image/rootfs.sh deploy/image/apt.sh
	@echo "fetching glibc, CA certificates and time zones from Debian" >&2
	@mkdir -p $(@D) && rm -f $(@D)/rootfs_$*_*
	@$< $@.tmp $(IMAGE_DEBIAN_SUITE) $* >&2 && mv $@.tmp $@

$(IMAGE_TOOL): $(wildcard deploy/image/*.go deploy/image/go.*)
	@go build -C deploy/image -o $(CURDIR)/$@ .
