# See Releasing in CONTRIBUTING.md.
name: Release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  tag: # refuses a wrong one at once
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: deploy/release/notes
  ci:
    needs: tag
    uses: ./.github/workflows/jobs.yml
  dist: # otherwise it runs only nightly
    needs: tag
    uses: ./.github/workflows/run.yml
    with:
      name: test-dist
      command: make test-dist
      minutes: 30
  # This job restores no cache, so that nothing from another run can reach a published file.
  publish:
    needs: [ci, dist]
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm
    timeout-minutes: 45
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make release
        env:
          GITHUB_TOKEN: ${{ github.token }}
