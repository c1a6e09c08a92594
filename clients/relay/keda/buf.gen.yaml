# Run from the root of the repository, by `make generate`.
version: v2
plugins:
  - local: protoc-gen-go
    out: clients/relay/keda
    opt: paths=source_relative
  - local: protoc-gen-go-grpc
    out: clients/relay/keda
    opt: paths=source_relative
inputs:
  - directory: clients/relay/keda
