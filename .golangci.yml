version: "2"
run:
  timeout: 20m
linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - govet
    - ineffassign
    - makezero
    - misspell
    - nilerr
    - nolintlint
    - revive
    - rowserrcheck
    - sloglint
    - staticcheck
    - testifylint
    - unconvert
    - unparam
    - unused
    - usetesting
    - wastedassign
  settings:
    depguard:
      rules:
        recommender:
          files: ["**/recommender/**", "!$test"]
          deny:
            - {pkg: google.golang.org/grpc, desc: the recommender knows only numbers}
            - {pkg: github.com/ClickHouse, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/internal/model, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/internal/engine, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/internal/clickhouse, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/internal/kube, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/proto, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/server, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/storage, desc: the recommender knows only numbers}
        outside:
          files: ["**/sources/**", "**/clients/**", "!$test"]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/server, desc: sources and clients know only the API}
        server:
          files: ["**/server/**"]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/sources, desc: the server does not know who asks}
            - {pkg: github.com/tidemark-project/tidemark/clients, desc: the server does not know who listens}
        tests:
          files: ["!$test", "!**/*test/**"]
          deny:
            - {pkg: github.com/stretchr/testify, desc: for tests}
            - {pkg: pgregory.net/rapid, desc: for tests}
            - {pkg: go.uber.org/goleak, desc: for tests}
        clock:
          files: ["$test"]
          deny:
            - {pkg: testing/synctest, desc: crashes the race detector; use internal/testenv/synctest}
    errcheck:
      exclude-functions: ["fmt.Fprint", "fmt.Fprintf", "fmt.Fprintln", "(io.Closer).Close", "(*os.File).Close"]
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: var-naming
    staticcheck:
      checks: ["all", "-ST1000", "-ST1005"] # messages for people may begin with a name
  exclusions:
    generated: strict
    presets: [common-false-positives, std-error-handling]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
formatters:
  enable: [gofumpt, goimports]
