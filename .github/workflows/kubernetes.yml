name: Kubernetes

on:
  push:
    branches: [main]
  pull_request:
    paths: ["deploy/**", "docs/operate/kubernetes.md", "tests/deploy/**", ".github/workflows/kubernetes.yml"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    env:
      TENURE_TEST_IMAGE: tenure:new
      TENURE_TEST_OLD_IMAGE: tenure:old
      TENURE_TEST_SERVICE_IMAGE: billing:test
      TENURE_TEST_KAFKA: kafka.default.svc:9092
      TENURE_TEST_DATABASE_URL: postgres://postgres@postgres.default.svc/postgres
    steps:
      - uses: actions/checkout@v5
        with:
          # The suite upgrades from the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0

      - name: Build the images of the coordinator
        run: |
          docker build --file deploy/Containerfile --tag "$TENURE_TEST_IMAGE" .
          release=$(sed -n 's/^LAST_RELEASE = "\(.*\)"$/\1/p' tests/deploy/scenarios.py)
          git archive "$release" | docker build --file deploy/Containerfile --tag "$TENURE_TEST_OLD_IMAGE" -
          docker cp "$(docker create "$TENURE_TEST_IMAGE"):/usr/local/bin/tenure" "$RUNNER_TEMP"

      - name: Build the image of the service
        run: |
          context=$RUNNER_TEMP/billing
          mkdir "$context"
          docker run --rm --volume "$PWD:/src" --volume "$context:/out" --env CARGO_TARGET_DIR=/target rust:1.95-bookworm sh -c '
            apt-get update && apt-get install --yes python3-pip && pip wheel --no-deps --wheel-dir /out /src/consumer-sdk/python'
          cp deploy/service/billing.py "$context"
          grep '^confluent-kafka' tests/python/requirements.txt > "$context/requirements.txt"
          (cd "$context" && echo "$(ls ./*.whl)[psycopg]" >> requirements.txt)
          docker build --file deploy/service/Containerfile.python --tag "$TENURE_TEST_SERVICE_IMAGE" "$context"

      # The runner's image has kind and kubectl.
      - name: Start the cluster, Kafka and PostgreSQL
        env:
          KUBECONFIG: ${{ runner.temp }}/kubeconfig
        run: |
          docker builder prune --all --force
          kind create cluster --wait 5m
          kind load docker-image "$TENURE_TEST_IMAGE" "$TENURE_TEST_OLD_IMAGE" "$TENURE_TEST_SERVICE_IMAGE"
          kubectl apply -f tests/deploy/servers.yaml
          kubectl wait pod/kafka pod/postgres --for condition=Ready --timeout 10m

      # As `tests/run --full kubernetes` does, without another build.
      - name: Run the suite
        env:
          TENURE_TEST_KUBECONFIG: ${{ runner.temp }}/kubeconfig
          TENURE_BIN: ${{ runner.temp }}/tenure
        run: tests/deploy/kubernetes
