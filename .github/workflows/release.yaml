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
      - name: Refuse a country file with WHOIS data # the registries' terms may forbid publishing it
        run: |
          if grep -q WHOIS NOTICE; then
            echo "::error::The country file has WHOIS data. Run the workflow countries, and tag its commit."
            exit 1
          fi
      - uses: ./.github/actions/setup-go
      - name: Look for known vulnerabilities
        # The version is fixed, because a newer one may need a newer Go, and because this job can publish.
        # It still reads the current list of vulnerabilities.
        run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
      - name: Install the C compiler for arm64, and the current glibc
        run: |
          sudo apt-get update
          sudo apt-get install -y gcc-aarch64-linux-gnu libc6-dev-arm64-cross
          sudo apt-get install -y libc6-dev # the archive may have dropped the source of the runner's version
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
