# Three nodes: kubectl apply -f deploy/kubernetes/tenure.yaml, once `image` below names an image that the cluster reaches.
apiVersion: v1
kind: ConfigMap
metadata:
  name: tenure
  labels: {app: tenure}
data:
  tenure.toml: |
    # One file for all nodes; the start command gives each its id.
    cluster = "orders"
    data_dir = "/var/lib/tenure/node"
    client_listen = "0.0.0.0:7400"
    raft_listen = "0.0.0.0:7401"
    # Whoever reaches the pods may change and end the cluster. docs/security.md has the way to certificates.
    trust_network = true
    start = "bootstrap"

    [[peers]]
    node = 1
    client_address = "tenure-0.tenure-nodes:7400"
    raft_address = "tenure-0.tenure-nodes:7401"

    [[peers]]
    node = 2
    client_address = "tenure-1.tenure-nodes:7400"
    raft_address = "tenure-1.tenure-nodes:7401"

    [[peers]]
    node = 3
    client_address = "tenure-2.tenure-nodes:7400"
    raft_address = "tenure-2.tenure-nodes:7401"
---
# The names of the nodes. They have to find each other before any of them is ready.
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
# Where members and operators begin: any node that is ready. It refers them to others by the names above.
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
# Never more than one node away for an upgrade of the machines.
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
  # All at once: the founders wait for each other. Later updates still go one by one, each after the last one is ready.
  podManagementPolicy: Parallel
  # Ready is not caught up: a moment longer, so that two nodes are never behind at once.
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
          # A node that lost its volume comes back under a new id: docs/operate/deploy.md.
          command:
            - sh
            - -c
            - |
              case $HOSTNAME in tenure-0) node=1 ;; tenure-1) node=2 ;; tenure-2) node=3 ;; esac
              exec tenure serve --config /etc/tenure/tenure.toml --node $node --log-json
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
            # The service goes on sending callers here for a moment. After that SIGTERM makes the node hand over.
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
            - {name: data, mountPath: /var/lib/tenure}
      volumes:
        - name: settings
          configMap: {name: tenure}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
