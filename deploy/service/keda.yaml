# Scales the Deployment of kubernetes.yaml on its lag. Set both `serverAddress` fields, and remove `replicas` there.
#
# A query without a result is an error, because ignoreNullValues is false. While one trigger has an error, Kubernetes
# scales up on the other but never down. Do not add `fallback`: it would replace the error with a number of replicas.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: billing
  labels: {app: billing}
spec:
  scaleTargetRef: {name: billing}
  # Never 0: KEDA itself scales to zero, without that rule.
  minReplicaCount: 2
  # Replicas beyond the number of partitions are standbys. The database must allow the connections of this many.
  maxReplicaCount: 4
  triggers:
    # The lag as far as it is known, which is a lower bound.
    - type: prometheus
      name: known-lag
      metadata:
        serverAddress: http://prometheus-operated.monitoring.svc:9090
        # Records per replica.
        threshold: "1000"
        ignoreNullValues: "false"
        query: max(tenure_group_lag_records{group="billing"})
    # The same, but only if the lag of every partition is known and recent.
    - type: prometheus
      name: complete-lag
      metadata:
        serverAddress: http://prometheus-operated.monitoring.svc:9090
        threshold: "1000"
        ignoreNullValues: "false"
        query: max(tenure_group_lag_records{group="billing"} and tenure_group_lag_unknown_partitions == 0 and tenure_group_lag_age_seconds < 60)
