# Each change passes the gate, .ci/run. Each night runs make test-all and make soak, and commits their results.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  gate:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 # drills use user namespaces
          sudo git config --system safe.directory "$PWD"
          sudo env "PATH=$PATH" "GOCACHE=$(go env GOCACHE)" "GOMODCACHE=$(go env GOMODCACHE)" .ci/run
          sudo chown -R "$USER" "$(go env GOCACHE)" "$(go env GOMODCACHE)" # setup-go saves them
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: gate
          include-hidden-files: true
          path: |
            .cache/logs
            integration/dashboard/screenshots

  night:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        include:
          - target: test-all
          - target: soak
            options: MINUTES=240
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    concurrency: night-${{ matrix.target }}
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # a result names the last commit that changed more than the results
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - if: matrix.target == 'test-all'
        name: make test as an ordinary user
        run: make test
      - if: matrix.target == 'soak'
        uses: mamba-org/setup-micromamba@v2 # for Gitea, SeaweedFS and the newest PostgreSQL
      - if: ${{ !cancelled() }}
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          sudo git config --system safe.directory "$PWD"
          sudo env "PATH=$PATH" .ci/run ${{ matrix.target }} ${{ matrix.options }}
      - name: Commit the results, also those of failures
        if: always()
        run: |
          sudo chown -R "$USER" .
          git add integration/soak/results.tsv '*/testdata/fuzz/*' # with the inputs that fuzzers have found
          git diff --quiet --cached && exit
          git config user.name "Nightly tests"
          git config user.email "tests@pharos.invalid"
          git commit -m "Record the results of the nightly make ${{ matrix.target }}"
          git pull --rebase --autostash
          git push
      - if: always() && matrix.target == 'soak'
        run: make soak-status
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          include-hidden-files: true
          path: |
            .cache/logs
            integration/dashboard/screenshots
