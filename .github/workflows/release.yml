# A tag looks for known vulnerabilities, builds the packages, the images and their checksums, tests them, and publishes them as a release.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: write

jobs:
  publish:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version follows from the tags
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - name: Take the notes from the changelog
        run: |
          version=${GITHUB_REF_NAME#v}
          awk -v version="${version%%-*}" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md >"$RUNNER_TEMP/notes.md"
          test -s "$RUNNER_TEMP/notes.md"
      - run: make audit
      - run: |
          sudo git config --system safe.directory "$PWD"
          sudo env "PATH=$PATH" .ci/run test-packages
      - run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --notes-file "$RUNNER_TEMP/notes.md" ${{ contains(github.ref_name, '-') && '--prerelease' || '' }}
        env:
          GH_TOKEN: ${{ github.token }}
