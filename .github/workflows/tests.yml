# Each change runs the tiers of make test-all side by side. Each night runs make soak, and commits its results.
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
  tier:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    strategy:
      fail-fast: false
      matrix:
        target: [test, check, test-system]
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - if: matrix.target != 'test-system'
        run: make ${{ matrix.target }}
      - if: matrix.target == 'test-system'
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 # drills use user namespaces
          sudo env "PATH=$PATH" .ci/run test-system
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          include-hidden-files: true
          path: |
            .cache/logs
            integration/dashboard/screenshots

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: make soak
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    concurrency: soak
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - uses: mamba-org/setup-micromamba@v2 # for SeaweedFS and the newest PostgreSQL
      - run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          sudo git config --system safe.directory "$PWD"
          sudo env "PATH=$PATH" .ci/run soak MINUTES=240
      - name: Commit the results, also those of failures
        if: always()
        run: |
          sudo chown -R "$USER" .
          git add integration/soak/results.tsv '*/testdata/fuzz/*' # with the inputs that fuzzers have found
          git diff --quiet --cached && exit
          git config user.name "Nightly soak"
          git config user.email "soak@pharos.invalid"
          git commit -m "Record the results of the nightly soak"
          git pull --rebase --autostash
          git push
      - if: always()
        run: make soak-status
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: soak
          include-hidden-files: true
          path: .cache/logs
