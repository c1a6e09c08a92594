# Only for programs that do not want to depend on Tidemark's module: buf generate CHECKOUT/proto
version: v2
managed:
  enabled: true
  override:
    - file_option: go_package_prefix
      value: example.com/client/gen # your module, and the directory below
  disable:
    - path: google
    - path: buf
plugins:
  - local: protoc-gen-go
    out: gen
    opt: paths=source_relative
  - local: protoc-gen-go-grpc
    out: gen
    opt: paths=source_relative
