# Kafka and PostgreSQL for the Kubernetes suite, in a disposable cluster: kafka.default.svc:9092, postgres.default.svc.
apiVersion: v1
kind: Pod
metadata:
  name: kafka
  labels: {app: kafka}
spec:
  # The image reads every KAFKA_* variable as a setting.
  enableServiceLinks: false
  containers:
    - name: kafka
      image: docker.io/apache/kafka:4.3.1
      env:
        - {name: KAFKA_NODE_ID, value: "1"}
        - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
        - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: "1@localhost:9093"}
        - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
        - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
        - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://kafka.default.svc:9092"}
        - {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "1"}
      readinessProbe:
        tcpSocket: {port: 9092}
---
apiVersion: v1
kind: Service
metadata:
  name: kafka
spec:
  selector: {app: kafka}
  ports: [{port: 9092}]
---
apiVersion: v1
kind: Pod
metadata:
  name: postgres
  labels: {app: postgres}
spec:
  containers:
    - name: postgres
      image: docker.io/library/postgres:17
      env:
        - {name: POSTGRES_HOST_AUTH_METHOD, value: trust}
      readinessProbe:
        tcpSocket: {port: 5432}
---
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector: {app: postgres}
  ports: [{port: 5432}]
