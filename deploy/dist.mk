# Release builds. A platform is written OS_ARCH, as in linux_amd64.

.PHONY: FORCE
.PRECIOUS: build/release/%/tidemark build/release/%/libchdb.so

build/release/%/tidemark: FORCE
	@echo "building $@" >&2
	@CGO_ENABLED=0 GOOS=$(word 1,$(subst _, ,$*)) GOARCH=$(word 2,$(subst _, ,$*)) \
	  go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o $@ ./cmd/tidemark

build/release/linux_amd64/libchdb.so: $(CHDB)
	@mkdir -p $(@D) && { ln -f $< $@ 2>/dev/null || cp $< $@; }
