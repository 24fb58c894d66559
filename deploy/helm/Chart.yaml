apiVersion: v2
name: tenure
description: The Tenure coordinator, which assigns Kafka partitions and fences stale owners
# Both equal the version in Cargo.toml.
version: 0.1.8
appVersion: "0.1.8"
kubeVersion: ">=1.25.0-0"
