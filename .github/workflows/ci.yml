name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # Debian 12 has the tested server versions, and .ci/run installs them only when it runs as root.
    container:
      image: rust:1.95-bookworm
      # Tests kill process trees, so the container needs an init process that reaps orphans.
      options: --init --shm-size=1g
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility tests read earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false

      # Debian's Go and Node.js are too old.
      - uses: actions/setup-go@v6
        with:
          go-version-file: examples/go/go.mod
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 20
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0

      - name: Prepare the toolchain and the checkout
        run: |
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"

      - name: Run the checks and tests
        run: .ci/run
