name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      group:
        description: A group of suites to run with the gate.
        type: string
        required: true

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}-${{ inputs.group || 'gate' }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.group && 360 || 60 }}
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
          key: tools-${{ inputs.group || 'gate' }}-${{ hashFiles('Makefile', '**/*.mk', 'storage/engine/libchdb/packages.txt', 'internal/testenv/kubedev/*', 'internal/testenv/karpenter/go.mod', 'internal/e2e/node/testdata/*') }}
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # A group runs with the gate, because only then can the audit find a test of that group that no suite has run.
      - run: bash .ci/run gate ${GROUP:+"$GROUP"}
        shell: bash
        env:
          GROUP: ${{ inputs.group }}
