name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The release workflow requires both jobs.
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - job: ci
            command: .ci/run
          - job: extended-1
            command: tests/run --extended --shard 1/3
          - job: extended-2
            command: tests/run --extended --shard 2/3
          - job: extended-3
            command: tests/run --extended --shard 3/3
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # Debian 12 has the tested server versions, and .ci/run installs them only when it runs as root.
    container:
      image: rust:1.95-bookworm
      # Tests kill process trees, so the container needs an init process that reaps orphans.
      options: --init --shm-size=1g
    env:
      XDG_CACHE_HOME: /cache
      CARGO_TARGET_DIR: /cache/tenure/target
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

      - name: Install grpcurl
        if: matrix.job != 'ci'
        run: GOBIN=/usr/local/bin go install github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.3

      # Compiled dependencies, downloads and the programs of the last release.
      - uses: actions/cache@v4
        with:
          path: |
            /cache/tenure
            /usr/local/cargo/registry
          key: ${{ matrix.job }}-${{ hashFiles('Cargo.*', '**/pom.xml', 'tests/python/requirements.txt', 'tests/compat/release.rs', 'tests/compat/service.rs', 'tests/compat/shop.rs', 'tests/compat/*/*.rs', 'tests/scripts/get-part', '.github/workflows/ci.yml') }}

      - name: Run the checks and tests
        run: ${{ matrix.command }}

      # Cargo compares modification times, and would take a crate of another commit for this one's.
      - name: Keep the workspace's own build out of the cache
        working-directory: /cache/tenure/target
        run: |
          rm -rf jvm try/examples try/.fingerprint/tenure-* try/deps/*tenure*
          find try -maxdepth 2 -type f -executable ! -name '*.so' -delete
