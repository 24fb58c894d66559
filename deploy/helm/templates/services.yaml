{{- $name := .Release.Name -}}
# The address for consumers and the CLI. Any ready node responds, and redirects them to the Raft leader.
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
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: clients, port: 7400}
    - {name: raft, port: 7401}
