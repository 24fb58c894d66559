name: Release files

on:
  push:
    tags: ["v0.*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check

  linux:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    # The container, not the runner, determines which glibc the files need.
    container:
      image: rust:1.95.0-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Prepare the container and the checkout
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends python3-venv default-jdk-headless maven postgresql
          git config --global --add safe.directory "$GITHUB_WORKSPACE"

      - name: Build and check the archive, the wheel and the jars
        env:
          # As stated in docs/install.md.
          TENURE_GLIBC_FLOOR: "2.34"
        run: deploy/release target/release-files

      - uses: actions/upload-artifact@v6
        with:
          name: tenure-${{ matrix.os }}
          path: target/release-files
          if-no-files-found: error

  macos:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15-intel, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: rustup default 1.95.0
      - name: Install PostgreSQL
        run: |
          brew install postgresql@17
          echo "$(brew --prefix postgresql@17)/bin" >> "$GITHUB_PATH"

      - name: Build and check the archive, the wheel and the jars
        run: deploy/release target/release-files

      - uses: actions/upload-artifact@v6
        with:
          name: tenure-${{ matrix.os }}
          path: target/release-files
          if-no-files-found: error

  image:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Build and check the image
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          docker build --file deploy/Containerfile --build-arg "TENURE_COMMIT=$GITHUB_SHA" --tag "tenure:$version" .
          docker run --rm "tenure:$version" demo
          docker save --output "$RUNNER_TEMP/image-tenure-$version-$(uname -m).tar" "tenure:$version"
          gzip "$RUNNER_TEMP"/image-*.tar

      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ matrix.os }}
          path: ${{ runner.temp }}/image-*.tar.gz
          if-no-files-found: error

  attach:
    if: github.ref_type == 'tag'
    needs: [tests, dependencies, linux, macos, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - uses: actions/download-artifact@v7
        with:
          path: files
          merge-multiple: true

      - name: Package the chart
        working-directory: files
        run: |
          helm package ../deploy/helm
          # The name also fails this step if the tag is not the version.
          mv "tenure-${GITHUB_REF_NAME#v}.tgz" "chart-tenure-${GITHUB_REF_NAME#v}.tgz"
          sha256sum chart-* image-* > SHA256SUMS-kubernetes

      - name: Attach the files to a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release view "$GITHUB_REF_NAME" ||
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.'
          gh release upload "$GITHUB_REF_NAME" files/*
