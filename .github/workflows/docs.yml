# Each change builds the site of the documents, which checks its links. The site of main is published on GitHub Pages.
# The repository needs the setting Pages > Source: GitHub Actions.
name: docs

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  build:
    name: make docs
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - run: |
          sudo apt-get update -q
          sudo apt-get install -qy --no-install-recommends mkdocs mkdocs-material
      - run: make docs
      - uses: actions/upload-pages-artifact@v3
        with:
          path: .cache/site

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    concurrency: pages
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
