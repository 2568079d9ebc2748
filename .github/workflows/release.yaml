# Publishes a release when a tag such as v0.4.0 is pushed. A tag such as v0.4.0-rc.1 makes a pre-release.
#
# NOT TRIED: this workflow has never run on GitHub. Watch its first run.
# It runs no tests: run .ci/run --variants before you tag.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write # to create the release

jobs:
  release:
    runs-on: ubuntu-24.04 # has gcc for amd64, Docker and gh
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup-go
      - name: Look for known vulnerabilities
        # The version is fixed, because a newer one may need a newer Go, and because this job can publish.
        # It still reads the current list of vulnerabilities.
        run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
      - name: Install the C compiler for arm64
        run: |
          sudo apt-get update
          sudo apt-get install -y gcc-aarch64-linux-gnu libc6-dev-arm64-cross
      - name: Build binaries, packages, images and checksums
        run: |
          docker version # without an engine, release.sh would leave the images out
          deploy/package/release.sh
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          flags=(--verify-tag --generate-notes --title "edgeproxy ${GITHUB_REF_NAME#v}")
          if [[ $GITHUB_REF_NAME == *-* ]]; then flags+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" dist/*
