# A coordinator of three nodes with TLS. deploy/kubernetes/render-manifest generates it from the chart.
# Follow "Without Helm" in docs/operate/kubernetes.md, which creates the certificates.
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: tenure
  labels: {app: tenure}
data:
  join: |
    # Adds this pod's waiting node to the cluster as a voter.
    set -eu
    node=$(cat "/etc/tenure/$POD_NAME") host=$POD_NAME.$POD_NAMESPACE.svc
    tenure cluster add-learner "$node" --raft-address "$host:7401" --client-address "$host:7400" --reason "pod $POD_NAME joins"
    tenure cluster promote "$node" --reason "pod $POD_NAME joins"
  restore: |
    # Restores the backup on standard input into this pod's waiting node.
    set -eu
    if [ -e /var/lib/tenure/node/log ]; then
      echo "$POD_NAME has data: follow \"Restore a backup\" in docs/operate/kubernetes.md" >&2
      exit 1
    fi
    cat > /run/tenure/backup
    rm -rf /var/lib/tenure/node
    tenure cluster restore /run/tenure/backup --config /run/tenure/tenure.toml --node "$(cat "/etc/tenure/$POD_NAME")"
  # The node ID of each pod. Changing this ConfigMap restarts no pod, so a node can be replaced while the others run.
  tenure-0: "1"
  tenure-1: "2"
  tenure-2: "3"
  tenure.toml: |
    # One file for all nodes. The start command fills in the pod's name and namespace.
    cluster = "orders"
    data_dir = "/var/lib/tenure/node"
    client_listen = "0.0.0.0:7400"
    raft_listen = "0.0.0.0:7401"
    authority_file = "/etc/tenure-tls/${POD_NAME}/ca.crt"
    certificate_file = "/etc/tenure-tls/${POD_NAME}/tls.crt"
    key_file = "/etc/tenure-tls/${POD_NAME}/tls.key"
    access_file = "/etc/tenure-tls/access.toml"
    start = "bootstrap"
    # The names of the Service, for the web UI and metrics.
    http_hosts = [
      "tenure",
      "tenure.${POD_NAMESPACE}",
      "tenure.${POD_NAMESPACE}.svc",
      "tenure.${POD_NAMESPACE}.svc.cluster.local",
    ]
    # Further settings
    [[peers]]
    node = 1
    client_address = "tenure-0.${POD_NAMESPACE}.svc:7400"
    raft_address = "tenure-0.${POD_NAMESPACE}.svc:7401"
    [[peers]]
    node = 2
    client_address = "tenure-1.${POD_NAMESPACE}.svc:7400"
    raft_address = "tenure-1.${POD_NAMESPACE}.svc:7401"
    [[peers]]
    node = 3
    client_address = "tenure-2.${POD_NAMESPACE}.svc:7400"
    raft_address = "tenure-2.${POD_NAMESPACE}.svc:7401"
---
apiVersion: v1
kind: Secret
metadata:
  name: tenure-roles
  labels: {app: tenure}
data:
  access.toml: cmV2b2tlZCA9IFtdCgpbW2NsaWVudF1dCm5hbWUgPSAiYWRtaW4iCnJvbGUgPSAiYWRtaW4iCmdyb3VwcyA9IFsiKiJdCnRva2VucyA9IFtdCgpbW2NsaWVudF1dCm5hbWUgPSAicHJvbWV0aGV1cyIKcm9sZSA9ICJvYnNlcnZlciIKZ3JvdXBzID0gWyIqIl0KdG9rZW5zID0gW10KCltbY2xpZW50XV0KbmFtZSA9ICJyZXBvcnRlciIKcm9sZSA9ICJyZXBvcnRlciIKZ3JvdXBzID0gWyIqIl0KdG9rZW5zID0gW10K
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tenure
  labels: {app: tenure}
spec:
  podSelector:
    matchLabels: {app: tenure}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7401}]
      from:
        - podSelector:
            matchLabels: {app: tenure}
    - ports: [{port: 7400}]
      from:
        - podSelector:
            matchExpressions:
              - {key: app, operator: In, values: [tenure, tenure-backup, tenure-formed, tenure-lag]}
        - podSelector: {}
---
# Host maintenance evicts one node at a time, so that a majority remains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tenure
  labels: {app: tenure}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: tenure}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tenure
  labels: {app: tenure}
---
# The address for consumers and the CLI. Any ready node forwards operators, and redirects consumers, to the Raft leader.
apiVersion: v1
kind: Service
metadata:
  name: tenure
  labels: {app: tenure}
spec:
  selector: {app: tenure}
  ports:
    - {name: clients, port: 7400}
---
# The address of one node. A pod's own IP address changes at each restart, and DNS caches would keep the old one.
apiVersion: v1
kind: Service
metadata:
  name: tenure-0
  labels: {app: tenure}
spec:
  # Nodes need each other to become ready.
  publishNotReadyAddresses: true
  selector: {app: tenure, statefulset.kubernetes.io/pod-name: tenure-0}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
---
# The address of one node. A pod's own IP address changes at each restart, and DNS caches would keep the old one.
apiVersion: v1
kind: Service
metadata:
  name: tenure-1
  labels: {app: tenure}
spec:
  # Nodes need each other to become ready.
  publishNotReadyAddresses: true
  selector: {app: tenure, statefulset.kubernetes.io/pod-name: tenure-1}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
---
# The address of one node. A pod's own IP address changes at each restart, and DNS caches would keep the old one.
apiVersion: v1
kind: Service
metadata:
  name: tenure-2
  labels: {app: tenure}
spec:
  # Nodes need each other to become ready.
  publishNotReadyAddresses: true
  selector: {app: tenure, statefulset.kubernetes.io/pod-name: tenure-2}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
---
# Lists all pods, for the StatefulSet and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: tenure-nodes
  labels: {app: tenure, component: nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: tenure}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenure
  labels: {app: tenure}
spec:
  serviceName: tenure-nodes
  replicas: 3
  # Bootstrap needs all nodes at once. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  # A node that exits soon after it is ready must halt the rollout.
  minReadySeconds: 10
  selector:
    matchLabels: {app: tenure}
  template:
    metadata:
      labels:
        app: tenure
    spec:
      serviceAccountName: tenure
      automountServiceAccountToken: false
      # Service links would set TENURE_* variables in the container.
      enableServiceLinks: false
      securityContext:
        fsGroup: 7400
        runAsGroup: 7400
        runAsNonRoot: true
        runAsUser: 7400
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: tenure}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: tenure}
      containers:
        - name: node
          command:
            - sh
            - -c
            - |
              set -eu
              node=$(cat "/etc/tenure/$POD_NAME")
              sed "s/[$]{POD_NAMESPACE}/$POD_NAMESPACE/g; s/[$]{POD_NAME}/$POD_NAME/g" /etc/tenure/tenure.toml > /run/tenure/tenure.toml
              exec tenure serve --config /run/tenure/tenure.toml --node "$node" --log-json
          image: "tenure"
          imagePullPolicy: IfNotPresent
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - name: TENURE_COORDINATORS
              value: tenure-0.$(POD_NAMESPACE).svc:7400,tenure-1.$(POD_NAMESPACE).svc:7400,tenure-2.$(POD_NAMESPACE).svc:7400
            - {name: TENURE_AUTHORITY, value: /etc/tenure-client/ca.crt}
            - {name: TENURE_CERTIFICATE, value: /etc/tenure-client/tls.crt}
            - {name: TENURE_KEY, value: /etc/tenure-client/tls.key}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: clients, containerPort: 7400}
            - {name: raft, containerPort: 7401}
          # It succeeds while the node reads its log or waits for the others, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /live, port: clients}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /ready, port: clients}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Waits until the Service stops routing clients here. On SIGTERM, a Raft leader then transfers leadership.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: 500m
              memory: 512Mi
          volumeMounts:
            - {name: settings, mountPath: /etc/tenure, readOnly: true}
            - {name: run, mountPath: /run/tenure}
            - {name: data, mountPath: /var/lib/tenure}
            - {name: tls, mountPath: /etc/tenure-tls, readOnly: true}
            - {name: client, mountPath: /etc/tenure-client, readOnly: true}
      volumes:
        - name: settings
          configMap: {name: tenure}
        - name: run
          emptyDir: {}
        # Pods share one template, so each mounts the certificates of all nodes and uses its own.
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: tenure-roles}
              - secret:
                  name: tenure-0-tls
                  items:
                    - {key: ca.crt, path: tenure-0/ca.crt}
                    - {key: tls.crt, path: tenure-0/tls.crt}
                    - {key: tls.key, path: tenure-0/tls.key}
              - secret:
                  name: tenure-1-tls
                  items:
                    - {key: ca.crt, path: tenure-1/ca.crt}
                    - {key: tls.crt, path: tenure-1/tls.crt}
                    - {key: tls.key, path: tenure-1/tls.key}
              - secret:
                  name: tenure-2-tls
                  items:
                    - {key: ca.crt, path: tenure-2/ca.crt}
                    - {key: tls.crt, path: tenure-2/tls.crt}
                    - {key: tls.key, path: tenure-2/tls.key}
        - name: client
          secret: {secretName: tenure-client-admin, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
