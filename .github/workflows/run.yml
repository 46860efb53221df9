# Runs one command where the tests can run. The other workflows call this one.
name: Run
on:
  workflow_call:
    inputs:
      command: { type: string, required: true }
      minutes: { type: number, required: true, description: "The time limit, which must allow for empty caches" }
      name: { type: string, required: true, description: "Names the caches, and the artifact with the logs of a failure" }
      save-caches: { type: boolean, default: false }
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  run:
    runs-on: ubuntu-24.04
    container:
      # The test services come from the machine's Debian mirror.
      image: golang:1.27-bookworm
      # The tests kill servers, whose orphans an init must reap. Several Postgres servers share /dev/shm.
      options: --init --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the version, apidiff and the upgrade tests need the latest release's commit
          persist-credentials: false
      - uses: ./.github/actions/setup
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      - id: go-cache
        uses: actions/cache/restore@v5
        with:
          path: &go-paths |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint
          # Each job fills other parts of the caches, and a key can be saved only once.
          key: go-${{ steps.go.outputs.version }}-${{ inputs.name }}+${{ hashFiles('**/go.sum', '.ci/*') }}
          restore-keys: |
            go-${{ steps.go.outputs.version }}-${{ inputs.name }}+
            go-${{ steps.go.outputs.version }}-test-extended+
      - id: services-cache
        uses: actions/cache/restore@v5
        with:
          # run has the servers' data, and conda has the packages that are already installed beside it.
          path: &services-paths |
            /var/cache/outboxd-test/*
            !/var/cache/outboxd-test/run
            !/var/cache/outboxd-test/conda
          key: >-
            services-${{ inputs.name }}+${{ steps.go.outputs.version }}-${{ hashFiles('test/support/services/*.sh', '.ci/*',
            '**/releases.txt', '**/pom.xml', '**/requirements.txt', '**/package*.json') }}
          restore-keys: |
            services-${{ inputs.name }}+
            services-test-extended+

      # The limit is on the step, so that the logs are still uploaded.
      - name: ${{ inputs.command }}
        timeout-minutes: ${{ inputs.minutes }}
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -ec "$COMMAND"

      - if: inputs.save-caches && steps.go-cache.outputs.cache-hit != 'true'
        uses: actions/cache/save@v5
        with:
          path: *go-paths
          key: ${{ steps.go-cache.outputs.cache-primary-key }}
      - if: inputs.save-caches && steps.services-cache.outputs.cache-hit != 'true'
        uses: actions/cache/save@v5
        with:
          path: *services-paths
          key: ${{ steps.services-cache.outputs.cache-primary-key }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: ${{ inputs.name }}-${{ github.run_attempt }}
          path: |
            bin/*/*
            **/testdata/fuzz/**
            /var/cache/outboxd-test/run/*/*/*/log
          retention-days: 14
