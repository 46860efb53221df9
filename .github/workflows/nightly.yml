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
        include:
          - { target: test-all, minutes: 240 }
          - { target: simulate, minutes: 30 }
          - { target: histories, minutes: 60 }
          - { target: fuzz, minutes: 90 }
          - { target: vulncheck, minutes: 15 }
    uses: ./.github/workflows/run.yml
    with:
      name: ${{ matrix.target }}
      command: make ${{ matrix.target }}
      minutes: ${{ matrix.minutes }}
