# Three nodes with Kafka, PostgreSQL, Prometheus and Grafana, to build a service against:
#
#   docker compose -f deploy/compose/compose.yaml up --build
#   docker compose -f deploy/compose/compose.yaml exec tenure-1 tenure groups
#
# Ports are open on this machine only: the web UI at 7400, Grafana at 3000, Prometheus at 9090.
name: tenure

x-node: &node
  image: tenure
  # The image is built below, not pulled from a registry.
  pull_policy: never
  # A node that was removed from the cluster ends with code 6, and has to stay down: three tries, not forever.
  restart: on-failure:3
  stop_grace_period: 15s

services:
  tenure-1:
    <<: *node
    build:
      context: ../..
      dockerfile: deploy/Containerfile
    command: ["serve", "--config", "/etc/tenure.toml", "--node", "1"]
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["./tenure.toml:/etc/tenure.toml:ro", "tenure-1:/var/lib/tenure"]
  tenure-2:
    <<: *node
    command: ["serve", "--config", "/etc/tenure.toml", "--node", "2"]
    volumes: ["./tenure.toml:/etc/tenure.toml:ro", "tenure-2:/var/lib/tenure"]
  tenure-3:
    <<: *node
    command: ["serve", "--config", "/etc/tenure.toml", "--node", "3"]
    volumes: ["./tenure.toml:/etc/tenure.toml:ro", "tenure-3:/var/lib/tenure"]

  # Reports end offsets to the nodes, so that the lag of every group is known.
  lag:
    <<: *node
    command: ["report-lag", "--kafka", "kafka:9092", "--coordinators", "tenure-1:7400,tenure-2:7400,tenure-3:7400"]

  kafka:
    image: docker.io/apache/kafka:4.3.1
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      # From other containers kafka:9092, from this machine 127.0.0.1:29092.
      KAFKA_LISTENERS: INSIDE://:9092,CONTROLLER://:9093,OUTSIDE://:29092
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:9092,OUTSIDE://127.0.0.1:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT,OUTSIDE:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_NUM_PARTITIONS: "12"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    ports: ["127.0.0.1:29092:29092"]
    volumes: ["kafka:/var/lib/kafka/data"]

  postgres:
    image: docker.io/library/postgres:17
    environment:
      POSTGRES_DB: orders
      POSTGRES_USER: orders
      # For this machine alone.
      POSTGRES_PASSWORD: orders
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["postgres:/var/lib/postgresql/data"]

  prometheus:
    image: docker.io/prom/prometheus:v3.5.0
    command: ["--config.file=/etc/prometheus/prometheus.yaml"]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yaml:ro
      - ../../docs/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: docker.io/grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-source.yaml:/etc/grafana/provisioning/datasources/source.yaml:ro
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/dashboards.yaml:ro
      - ../../docs/monitoring/dashboard.json:/var/lib/grafana/dashboards/tenure.json:ro

volumes:
  tenure-1:
  tenure-2:
  tenure-3:
  kafka:
  postgres:
