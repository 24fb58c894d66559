name: Site

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Prepare the container and the checkout
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends python3-venv default-jdk-headless maven
          git config --global --add safe.directory "$GITHUB_WORKSPACE"

      - name: Build the manual and the API references
        run: docs/site/build target/site

      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/site
          retention-days: 14

  # To publish, select GitHub Actions as the source of GitHub Pages, and set the repository variable PUBLISH_SITE to true.
  publish:
    if: github.ref == 'refs/heads/main' && vars.PUBLISH_SITE == 'true'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
