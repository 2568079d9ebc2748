# Runs the tests that need only Go and a C compiler, and govulncheck. The other tests need root
# on Debian: .ci/run.
#
# NOT TRIED: this workflow has never run on GitHub. Watch its first run.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 5 * * 1" # a vulnerability can become known without a commit

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # tests build the previous release
      - uses: ./.github/actions/setup-go
      - name: vet, gofmt, staticcheck, go mod tidy
        run: .ci/check
      - name: go test ./..., with the slow tests of packages
        run: go run ./internal/testkit/runtests -tags=slow -count=1 -run=. ./...
      - name: the slow tests of whole POPs
        run: EDGEPROXY_TEST=local go run ./internal/testkit/runtests -tags=slow -count=1 -short -p=16 -timeout=40m ./cluster-tests/...

  race:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0 # tests build the previous release
      - uses: ./.github/actions/setup-go
      - name: the race detector for packages
        run: go run ./internal/testkit/runtests -count=1 -race -run=. -timeout=30m $(go list ./... | grep -v /cluster-tests)

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup-go
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./... # the version of release.yaml
