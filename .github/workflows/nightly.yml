name: Nightly
on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    name: ${{ matrix.target }}
    strategy:
      fail-fast: false
      matrix:
        # The parts of make test-all, and then the searches for faults.
        target:
          - test-deploy
          - test-dist
          - test
          - test-extended
          - test-histories
          - test-scenarios
          - test-races
          - test-clusters
          - test-integrations
          - test-postgres-versions
          - test-mysql-versions
          - test-kafka-versions
          - test-extra-cases
          - test-extra-ddl
          - test-extra-adoption
          - simulate
          - simulate-bugs
          - chaos
          - histories
          - fuzz
          - vulncheck
    uses: ./.github/workflows/run.yml
    with:
      name: ${{ matrix.target }}
      command: make ${{ matrix.target }}
      minutes: ${{ matrix.target == 'fuzz' && 90 || 60 }}
  # This part needs the runner's Docker, cgroups and namespaces, so it does not run in a container.
  test-containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      OUTBOXD_TEST_ENGINE: machine
      OUTBOXD_TEST_DEBIAN_MIRROR: http://deb.debian.org/debian
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
      - run: sudo apt-get -qq update && sudo apt-get -qq -y install debian-archive-keyring
      - run: make test-containers
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: test-containers-${{ github.run_attempt }}
          path: bin/test
          retention-days: 14
