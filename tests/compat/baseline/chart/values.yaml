# The procedures are in docs/operate/kubernetes.md.

# Required: the image built from deploy/Containerfile, with a tag.
image: ""

# The name in the data directories and certificates, as in `tenure certs authority --cluster`. It cannot change.
cluster: tenure

# The node ID of each pod: one or three. An ID changes only to replace a node that lost its volume.
nodes: [1, 2, 3]

# Whether `helm install` forms a new cluster, unless volumes of an earlier one exist. It waits until that has formed.
# With `helm template`, as in Argo CD, empty volumes form a cluster for as long as this is true.
bootstrap: true

# Whether an upgrade may restart the nodes while one is not ready, which interrupts the majority.
allowOutage: false

# Further lines for the nodes' configuration file. A change restarts the nodes one at a time.
settings: ""

# Further host names of the nodes, such as that of an Ingress. Nodes read them when they start.
# With `tls.source: secrets`, also pass each to make-secrets as --host.
httpHosts: []

# The DNS domain of the Kubernetes cluster. With `tls.source: secrets`, also pass it to make-secrets as --cluster-domain.
clusterDomain: cluster.local

tls:
  # secrets      the Secrets exist already, as written by deploy/kubernetes/make-secrets
  # certManager  cert-manager issues them
  # none         every client that reaches the pods has full control
  source: secrets
  # With certManager: a CA issuer, as {kind: ClusterIssuer, name: NAME}. By default, the chart creates its own CA.
  issuerRef: {}

# Roles by client name, as in docs/reference/access.md. Nodes apply a change without a restart.
# The certificate of a client is in the Secret RELEASE-client-NAME.
#   billing: {role: member, groups: [billing]}
clients: {}

# Rejected holders, certificates and tokens.
revoked: []

networkPolicy:
  enabled: true
  # Who may connect to the client port, as NetworkPolicy peers. The default is every pod in the namespace.
  from:
    - podSelector: {}

# The volume of each node. These values cannot change.
storage:
  size: 10Gi
  className: ""

# Of each node.
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 4Gi}

# Of the other pods: the backup, the lag reporter, and those that run during an installation or upgrade.
helperResources:
  requests: {cpu: 50m, memory: 128Mi}
  limits: {memory: 1Gi}

# For all pods: annotations, imagePullSecrets, labels, nodeSelector, priorityClassName, securityContext and tolerations.
pod:
  # Where the namespace assigns these, as on OpenShift, set each to null.
  securityContext: {runAsUser: 7400, runAsGroup: 7400, fsGroup: 7400}

backup:
  # An existing PersistentVolumeClaim, which enables backups. The chart never deletes it.
  claim: ""
  schedule: "17 3 * * *"
  keepDays: 14

lagReporter:
  # An existing Secret with the Kafka configuration under the key client.properties, which enables the reporter.
  secret: ""

monitoring:
  # The first two need the Prometheus Operator.
  serviceMonitor: false
  alerts: false
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard: false
  # Labels by which Prometheus selects the ServiceMonitor and the rules.
  labels: {}
