name: Release files

on:
  push:
    tags: ["v0.*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check

  build:
    strategy:
      fail-fast: false
      matrix:
        # A Linux build needs at least the glibc version of the system that built it.
        os: [ubuntu-22.04, ubuntu-22.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: rustup default 1.95

      - name: Build and check the archive and the wheel
        run: deploy/release "$RUNNER_TEMP/files"

      - uses: actions/upload-artifact@v4
        with:
          name: tenure-${{ matrix.os }}
          path: ${{ runner.temp }}/files
          if-no-files-found: error
