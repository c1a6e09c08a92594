# The examples of docs/api/clients.md. The test runs the commands on that page.
MYPY_VERSION           := 1.20.0
RUFF_VERSION           := 0.16.9
TYPES_PROTOBUF_VERSION := 7.34.1.20260518
PYTHON_CHECKERS        := $(TOOLS)/python-checkers/$(MYPY_VERSION)-$(RUFF_VERSION)-$(TYPES_PROTOBUF_VERSION)/bin
RUFF                   := $(PYTHON_CHECKERS)/ruff

.PHONY: test-sdks
test-sdks: lint-sdks ## Lint, generate, type-check and run the Go, TypeScript, Python and embedding examples.
	@hash protoc grpc_python_plugin protoc-gen-mypy || { echo "install the Debian packages that docs/api/clients.md lists" >&2; exit 1; }
	@$(MAKE) --no-print-directory e2e SUITE=sdk

.PHONY: test-types
test-types: ## Run test-sdks without the examples in Go, which take long to compile.
	@$(MAKE) --no-print-directory test-sdks ARGS="-run TestClients -skip TestClients/Go"

# The console's linters also check the TypeScript example, which keeps them out of the package.json that users copy.
.PHONY: lint-sdks
lint-sdks: console/node_modules/.package-lock.json $(RUFF)
	@console/node_modules/.bin/eslint --max-warnings 0 --config console/eslint.config.js examples/typescript/*.ts
	@console/node_modules/.bin/prettier --check --log-level warn --print-width 120 examples/typescript/*.ts
	@$(RUFF) check --quiet --no-cache examples/python/*.py
	@$(RUFF) format --quiet --no-cache --diff examples/python/*.py

# Debian has neither ruff nor the type stubs of protobuf.
$(RUFF):
	@$(once); $(call conda,python=3.12 mypy=$(MYPY_VERSION) ruff=$(RUFF_VERSION) types-protobuf=$(TYPES_PROTOBUF_VERSION))
