# Run from the root of the repository, by `make console-deps`.
version: v2
clean: true
plugins:
  - local: console/node_modules/.bin/protoc-gen-es
    out: console/src/gen
    opt: target=ts
    include_imports: true
inputs:
  - directory: proto
    # The server validates. The description of its rules would be a fifth of the script.
    exclude_types: [buf.validate.field]
