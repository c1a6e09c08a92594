name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  group:
    strategy:
      fail-fast: false
      matrix:
        group: [random, operators, release, machines]
    uses: ./.github/workflows/ci.yaml
    with:
      group: ${{ matrix.group }}
