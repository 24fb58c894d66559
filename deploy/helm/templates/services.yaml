{{- $name := .Release.Name -}}
# The address for consumers and the CLI. Any ready node forwards operators, and redirects consumers, to the Raft leader.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: clients, port: 7400}
{{- range $pod, $_ := .Values.nodes }}
---
# The address of one node. A pod's own IP address changes at each restart, and DNS caches would keep the old one.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $pod }}
  labels: {app: {{ $name }}}
spec:
  # Nodes need each other to become ready.
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}, statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $pod }}}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
{{- end }}
---
# Lists all pods, for the StatefulSet and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {app: {{ $name }}, component: nodes}
  {{- /* GitOps tools ignore a change to the ConfigMap, which is a hook. They sync, and so run it, when this changes. */}}
  annotations: {checksum/configuration: {{ pick .Values "backup" "bootstrap" "clients" "clusterDomain" "httpHosts" "lagReporter" "nodes" "revoked" | toJson | sha256sum | quote }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
