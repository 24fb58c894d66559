# A coordinator of three nodes. Set `image` below, then run: kubectl apply -f deploy/kubernetes/tenure.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: tenure
  labels: {app: tenure}
data:
  # The node ID of each pod. Changing this ConfigMap restarts no pod, so a node can be replaced while the others run.
  tenure-0: "1"
  tenure-1: "2"
  tenure-2: "3"
  tenure.toml: |
    # One file for all nodes. The start command fills in the namespace, so the names resolve from every namespace.
    cluster = "orders"
    data_dir = "/var/lib/tenure/node"
    client_listen = "0.0.0.0:7400"
    raft_listen = "0.0.0.0:7401"
    # Any client that reaches the pods has full control. To enable TLS instead, see docs/operate/security.md.
    trust_network = true
    start = "bootstrap"
    # The names of the Service, for the web UI and metrics.
    http_hosts = [
      "tenure",
      "tenure.${POD_NAMESPACE}",
      "tenure.${POD_NAMESPACE}.svc",
      "tenure.${POD_NAMESPACE}.svc.cluster.local",
    ]

    [[peers]]
    node = 1
    client_address = "tenure-0.tenure-nodes.${POD_NAMESPACE}.svc:7400"
    raft_address = "tenure-0.tenure-nodes.${POD_NAMESPACE}.svc:7401"

    [[peers]]
    node = 2
    client_address = "tenure-1.tenure-nodes.${POD_NAMESPACE}.svc:7400"
    raft_address = "tenure-1.tenure-nodes.${POD_NAMESPACE}.svc:7401"

    [[peers]]
    node = 3
    client_address = "tenure-2.tenure-nodes.${POD_NAMESPACE}.svc:7400"
    raft_address = "tenure-2.tenure-nodes.${POD_NAMESPACE}.svc:7401"
---
# A DNS name for each node. It is published before the node is ready, because nodes need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: tenure-nodes
  labels: {app: tenure}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: tenure}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
---
# The address for consumers and the CLI. Any ready node responds, and redirects them to the Raft leader's DNS name.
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
  # A ready node may still be catching up. This gives it time before the next one restarts.
  minReadySeconds: 10
  selector:
    matchLabels: {app: tenure}
  template:
    metadata:
      labels: {app: tenure}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7400"
    spec:
      # Service links would set TENURE_* variables in the container.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: tenure}
      containers:
        - name: node
          image: tenure
          imagePullPolicy: IfNotPresent
          # A node that lost its volume must rejoin under a new ID; see docs/operate/deploy.md.
          command:
            - sh
            - -c
            - |
              set -eu
              node=$(cat "/etc/tenure/$POD_NAME")
              sed "s/[$]{POD_NAMESPACE}/$POD_NAMESPACE/g" /etc/tenure/tenure.toml > /run/tenure/tenure.toml
              exec tenure serve --config /run/tenure/tenure.toml --node "$node" --log-json
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          ports:
            - {name: clients, containerPort: 7400}
            - {name: raft, containerPort: 7401}
          livenessProbe:
            httpGet: {path: /live, port: clients}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /ready, port: clients}
            periodSeconds: 2
          lifecycle:
            # Waits until the Service stops routing clients here. On SIGTERM, a Raft leader then transfers leadership.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: settings, mountPath: /etc/tenure, readOnly: true}
            - {name: run, mountPath: /run/tenure}
            - {name: data, mountPath: /var/lib/tenure}
      volumes:
        - name: settings
          configMap: {name: tenure}
        - name: run
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
