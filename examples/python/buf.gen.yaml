# Run in your project: buf generate CHECKOUT
version: v2
plugins:
  - protoc_builtin: python
    out: gen
  - local: grpc_python_plugin
    out: gen
  # Type stubs, which are optional.
  - local: protoc-gen-mypy
    out: gen
    opt: quiet
  - local: protoc-gen-mypy_grpc
    out: gen
    opt: quiet
