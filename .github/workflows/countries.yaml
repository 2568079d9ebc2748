# Renews the embedded country file, and commits it to main: each quarter, on request, and at a push while NOTICE names WHOIS.
# The release workflow refuses a file with such data.
#
# NOT TRIED: this workflow has never run on GitHub. Watch its first run.
name: countries

on:
  push:
    branches: [main]
  schedule:
    - cron: "43 5 2 1,4,7,10 *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: countries

jobs:
  due:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      is-due: ${{ steps.notice.outputs.is-due }}
    steps:
      - uses: actions/checkout@v7
        with:
          ref: main
          persist-credentials: false
      - id: notice
        run: if [ "$GITHUB_EVENT_NAME" != push ] || grep -q WHOIS NOTICE; then echo is-due=true >>"$GITHUB_OUTPUT"; fi

  renew:
    needs: due
    if: needs.due.outputs.is-due == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: write # to push the commit
    steps:
      - uses: actions/checkout@v7
        with:
          ref: main
          persist-credentials: false
          fetch-depth: 0 # tests build the previous release
      - uses: ./.github/actions/setup-go
      - run: geo/update_country_file.sh
      - name: Test with the new file # a workflow's push starts no other workflow
        run: go test ./... && go test -run Embedded ./geo/mmdb
      - name: Commit
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          if git diff --quiet; then exit 0; fi
          git config user.name 'github-actions[bot]'
          git config user.email '41898282+github-actions[bot]@users.noreply.github.com'
          git commit --all -m 'geo: renew the country file' -m 'Networks move between countries. NOTICE has the date and the checksum.'
          gh auth setup-git
          git pull --rebase origin main
          git push origin HEAD:main
