name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      all:
        description: Run every suite, and not only the gate.
        type: boolean
        default: false
      reuse:
        description: Skip the suites that have passed in the last nightly run, unless the files that they cover have changed since.
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}-${{ inputs.all && 'all' || 'gate' }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.all && 360 || 60 }}
    # .ci/run needs Debian and root. Some tests mount file systems, and some wait for orphaned processes to be reaped.
    container:
      image: node:26-bookworm
      options: --init --privileged --shm-size 8g
    env:
      XDG_CACHE_HOME: /cache
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the compatibility tests build the releases
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: /cache/tidemark/tools
          key: tools-${{ inputs.all && 'all' || 'gate' }}-${{ hashFiles('Makefile', '**/*.mk', 'storage/engine/libchdb/packages.txt', 'internal/testenv/kubedev/*', 'internal/testenv/karpenter/go.mod', 'internal/e2e/node/testdata/*') }}
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - if: ${{ !inputs.all }}
        run: bash .ci/run
      # All attempts of a run share their results, so "Re-run failed jobs" repeats only the suites that have not passed. The
      # nightly run begins without results, because a suite's list of folders can be too short.
      - if: inputs.all
        uses: actions/cache/restore@v4
        with:
          path: /cache/tidemark/results
          key: results-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: |
            results-${{ github.run_id }}-
            ${{ inputs.reuse && 'results-' || '' }}
      - if: inputs.all
        run: make test-all
        timeout-minutes: 345 # leaves the job time to save the results
      - if: always() && inputs.all
        run: make test-status
      - if: always() && inputs.all
        uses: actions/cache/save@v4
        with:
          path: /cache/tidemark/results
          key: results-${{ github.run_id }}-${{ github.run_attempt }}
