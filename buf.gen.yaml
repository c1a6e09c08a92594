# Local plugins only: the Makefile installs them, pinned, and puts them on the PATH.
version: v2
managed:
  enabled: true
  override:
    - file_option: go_package_prefix
      value: github.com/tidemark-project/tidemark/proto
  disable:
    - path: google
    - path: buf
plugins:
  - local: protoc-gen-go
    out: proto
    opt: paths=source_relative
  - local: protoc-gen-go-grpc
    out: proto
    opt: paths=source_relative
  - local: protoc-gen-grpc-gateway
    out: server/internal/gateway/generated
    opt:
      - module=github.com/tidemark-project/tidemark/proto/tidemark/v1
      - standalone=true
      - grpc_api_configuration=server/internal/gateway/routes.yaml
  - local: protoc-gen-openapiv2
    out: server/internal/gateway/generated
    opt:
      - grpc_api_configuration=server/internal/gateway/routes.yaml
      - allow_merge=true
      - merge_file_name=api
      - openapi_naming_strategy=simple
      - simple_operation_ids=true
inputs:
  - directory: proto
