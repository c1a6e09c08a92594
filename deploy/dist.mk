# Release builds and archives; see docs/operate/production.md. A platform is written OS_ARCH, as in linux_amd64.
ACTIONLINT_VERSION := 1.7.12
ACTIONLINT         := $(TOOLS)/actionlint/$(ACTIONLINT_VERSION)/bin/actionlint

ALL_PLATFORMS := $(shell awk '/^[a-z]/ {print $$1}' $(ENGINES))
# What `make dist` builds archives for.
PLATFORMS = $(ALL_PLATFORMS)
# Which archives contain the engine, or "all". The others download it at first use.
BUNDLE = linux_amd64 $(HOST)

SOURCE_DATE_EPOCH ?= $(shell git log -1 --no-show-signature --format=%ct 2>/dev/null)
ARCHIVE   := dist/tidemark_$(VERSION)_%.tar.gz
DIST_TOOL := go run ./deploy/dist
SHA256SUM  = $(shell command -v sha256sum || echo shasum -a 256)

comma := ,
# $(call platforms,TEXT) also takes "all", commas and OS/ARCH.
platforms = $(foreach p,$(patsubst all,$(ALL_PLATFORMS),$(subst /,_,$(subst $(comma), ,$1))), \
  $(or $(filter $p,$(ALL_PLATFORMS) $(HOST)),$(error unknown platform $p: use $(ALL_PLATFORMS))))

.PHONY: dist
dist: $(patsubst %,$(ARCHIVE),$(call platforms,$(PLATFORMS))) ## Build archives and checksums into dist/. PLATFORMS=linux_amd64 builds one.
	@cd dist && $(SHA256SUM) tidemark_$(VERSION)_*.tar.gz | tee tidemark_$(VERSION)_checksums.txt

.PHONY: test-dist
test-dist: ## Run the demo from the archive and after go install, and test the engine's macOS code on Linux.
	@$(MAKE) --no-print-directory dist PLATFORMS=$(HOST) VERSION=$(VERSION)
	@TIDEMARK_DIST_VERSION=$(VERSION) $(call go_test,dist) -count=1 -timeout 30m ./deploy/dist $(ARGS)
	@$(call go_test,portable) -count=1 -tags portable -skip TestSQLReachesNoFileProgramOrHost ./storage/engine
	@GOOS=darwin GOARCH=arm64 go build ./storage/engine

.PHONY: lint-workflows
lint-workflows: $(ACTIONLINT) ## Check the GitHub workflows.
	@$(ACTIONLINT) .github/workflows/*.yaml

$(ARCHIVE): $(addprefix build/release/%/,tidemark LICENSE THIRD_PARTY_LICENSES) README.md CHANGELOG.md FORCE
	@echo "packing $@$(if $(filter %.so,$^),, without the engine, which it downloads at first use (BUNDLE=all includes it))" >&2
	@mkdir -p $(@D)
	@SOURCE_DATE_EPOCH=$(SOURCE_DATE_EPOCH) $(DIST_TOOL) archive $(filter-out FORCE,$^) docs deploy/helm/tidemark >$@

$(foreach p,$(call platforms,$(BUNDLE)),$(eval $(subst %,$p,$(ARCHIVE)): build/release/$p/libchdb.so))

.PHONY: FORCE
.PRECIOUS: $(addprefix build/release/%/,tidemark LICENSE THIRD_PARTY_LICENSES)

build/release/%/tidemark: FORCE
	@echo "building $@" >&2
	@GOOS=$(word 1,$(subst _, ,$*)) GOARCH=$(word 2,$(subst _, ,$*)) \
	  go build -ldflags "-s -w -X main.version=$(VERSION)" -o $@ ./cmd/tidemark

build/release/%/LICENSE: LICENSE
	@mkdir -p $(@D) && cp $< $@

build/release/%/THIRD_PARTY_LICENSES: $(CHDB) FORCE
	@mkdir -p $(@D) && $(DIST_TOOL) licenses $* >$@

define ENGINE_RULES
$(call engine_path,$1):
	@echo "fetching the ClickHouse engine for $1" >&2
	@$$(once); go run ./storage/engine/libchdb/fetch $1 $$@

build/release/$1/libchdb.so: $(call engine_path,$1) FORCE
	@mkdir -p $$(@D) && rm -f $$@ && { ln $$< $$@ 2>/dev/null || cp $$< $$@; }
endef
$(foreach p,$(ALL_PLATFORMS),$(eval $(call ENGINE_RULES,$p)))

$(ACTIONLINT):
	@$(once); $(call conda,actionlint=$(ACTIONLINT_VERSION))
