name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions: {}

defaults:
  run:
    shell: bash

env:
  TAG: ${{ github.ref_name }}

jobs:
  # A release needs the gate and all four groups on exactly its commit.
  ci:
    uses: ./.github/workflows/nightly.yaml
    permissions:
      contents: read

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # other workflows write to it
      - run: make dist VERSION="$TAG" BUNDLE=all
      - name: Package the chart, with this release's image as its default
        run: |
          REPOSITORY="ghcr.io/${GITHUB_REPOSITORY,,}" yq -i '.image.repository = strenv(REPOSITORY)' deploy/helm/tidemark/values.yaml
          helm package deploy/helm/tidemark --version "${TAG#v}" --app-version "$TAG" --destination dist
          cd dist
          sha256sum tidemark-*.tgz >>"tidemark_${TAG}_checksums.txt"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: dist
          path: dist
          compression-level: 0
          retention-days: 7

  demo:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux_amd64, runner: ubuntu-24.04 }
          - { platform: linux_arm64, runner: ubuntu-24.04-arm }
          - { platform: darwin_amd64, runner: macos-15-intel }
          - { platform: darwin_arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
      - name: Run the archive
        env:
          PLATFORM: ${{ matrix.platform }}
          npm_config_offline: "true"
        run: |
          tar -xzf "tidemark_${TAG}_${PLATFORM}.tar.gz"
          test "$(./tidemark --version)" = "tidemark $TAG"
          ./tidemark demo --once

  image:
    needs: [ci, demo]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: sudo apt-get update -qq && sudo apt-get install -qq debian-archive-keyring
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: make image-push VERSION="$TAG" IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}:$TAG"

  publish:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: dist
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$TAG" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --prerelease="$PRERELEASE" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/CHANGELOG.md). Image: ghcr.io/${GITHUB_REPOSITORY,,}:$TAG"
