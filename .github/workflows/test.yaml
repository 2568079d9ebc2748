# Runs the tests that need only Go and a C compiler, and govulncheck. The heavy suites need root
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
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup-go
      - name: vet, gofmt, staticcheck, go mod tidy
        run: bash -euc '. .ci/suites.sh; check_code'
      - name: go test ./..., and failed tests once more
        run: go run ./internal/testaids/retest -count=1 ./...
      - name: the slow tests of whole POPs
        run: EDGEPROXY_TEST=slow go run ./internal/testaids/retest -count=1 ./cluster-tests

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup-go
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
