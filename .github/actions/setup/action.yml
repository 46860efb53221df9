name: Set up the container
description: Prepares a golang container, after the checkout, for the targets of the Makefile.
runs:
  using: composite
  steps:
    # The runner's user owns the checkout, and the container runs as root. The exception that actions/checkout makes
    # ends with its step.
    - name: Trust the checkout
      shell: bash
      run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
    # The image has git, make, gcc, openssl and Python. The tests fetch the rest, for which they need pip.
    # Without zstd, caches are packed with gzip.
    - name: Install packages
      shell: bash
      run: apt-get -qq update && apt-get -qq -y --no-install-recommends install python3-pip zstd
    - name: Check that the tests can fetch their programs
      shell: bash
      run: make requirements
