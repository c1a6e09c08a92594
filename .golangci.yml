version: "2"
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
            - {pkg: github.com/tidemark-project/tidemark/clients, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/internal/kube, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/internal/model, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/proto, desc: the recommender knows only numbers}
            - {pkg: github.com/tidemark-project/tidemark/sources, desc: the recommender knows only numbers}
        # Only the packages that are excepted here may link a ClickHouse driver. All of them are denied to the others.
        drivers:
          files:
            - "!$test"
            - "!**/bench/**"
            - "!**/cmd/**"
            - "!**/deploy/dist/**"
            - "!**/examples/embed/**"
            - "!**/internal/demo/*.go"
            - "!**/internal/scan/**"
            - "!**/internal/testenv/**"
            - "!**/server/**"
            - "!**/storage/**"
            - $all
          deny:
            - {pkg: github.com/ClickHouse, desc: only what reads tables may link a driver}
            - {pkg: github.com/tidemark-project/tidemark/internal/demo, desc: it links a driver}
            - {pkg: github.com/tidemark-project/tidemark/internal/scan, desc: it links a driver}
            - {pkg: github.com/tidemark-project/tidemark/server, desc: it links a driver}
            - {pkg: github.com/tidemark-project/tidemark/storage, desc: the types are in internal/model}
        shared:
          files:
            - "**/internal/input/**"
            - "**/internal/kube/**"
            - "**/internal/model/**"
            - "**/internal/text/**"
            - "**/internal/wait/**"
            - "**/storage/**"
            - "!$test"
          deny:
            - {pkg: github.com/tidemark-project/tidemark/clients, desc: shared code does not know its users}
            - {pkg: github.com/tidemark-project/tidemark/server, desc: shared code does not know its users}
            - {pkg: github.com/tidemark-project/tidemark/sources, desc: shared code does not know its users}
        kubernetes:
          files: ["**/internal/model/**", "**/recommender/**", "**/storage/clickhouse/**"]
          deny:
            - {pkg: k8s.io/client-go, desc: rules about Kubernetes are in internal/kube}
            - {pkg: k8s.io/api/, desc: rules about Kubernetes are in internal/kube}
        outside:
          files: ["**/sources/**", "**/clients/**", "!$test"]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/server, desc: sources and clients know only the API}
        pods:
          files: ["**/clients/kubernetes/internal/pods/**"]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner, desc: planner builds on room and room on pods}
            - {pkg: github.com/tidemark-project/tidemark/clients/kubernetes/internal/room, desc: planner builds on room and room on pods}
        room:
          files: ["**/clients/kubernetes/internal/room/**", "**/clients/kubernetes/internal/note/**"]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner, desc: planner builds on room and room on pods}
        # The checks of the simulation's guarantees, the files with what they call, and the simulated cluster.
        judge:
          files:
            - "**/internal/simulation/{goals,guarantees,harm,leaves,reports,rescued,rights,rollouts,settles}_test.go"
            - "**/internal/simulation/{mechanisms,policies,sequence,workloads,world}_test.go"
            - "**/internal/testenv/simcluster/**"
          deny:
            - {pkg: github.com/tidemark-project/tidemark/clients/agent, desc: a fault in the agent's code must not blind its judge}
            - {pkg: github.com/tidemark-project/tidemark/clients/kubernetes, desc: a fault in the agent's code must not blind its judge}
            - {pkg: github.com/tidemark-project/tidemark/internal/kube, desc: a fault in the agent's code must not blind its judge}
            - {pkg: github.com/tidemark-project/tidemark/internal/model, desc: a fault in the agent's code must not blind its judge}
        server:
          files: ["**/server/**"]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/sources, desc: the server does not know who asks}
            - {pkg: github.com/tidemark-project/tidemark/clients, desc: the server does not know who listens}
        tests:
          files: ["!$test", "!**/internal/testenv/**", "!**/server/servertest/**", "!**/bench/**", $all]
          deny:
            - {pkg: github.com/tidemark-project/tidemark/internal/testenv, desc: for tests}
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
    rules:
      # Repositories still use the deprecated fields of a kustomization, so they have to be read.
      - {path: clients/export/gitops/stage, linters: [staticcheck], text: SA1019}
      # Clusters still have volumes of the deprecated kinds.
      - {path: clients/kubernetes, linters: [staticcheck], text: 'SA1019: \(k8s.io/api/core/v1\.(Volume|PersistentVolumeSpec)\)'}
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
formatters:
  enable: [gofumpt, goimports]
