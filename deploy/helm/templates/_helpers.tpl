{{/* Non-empty unless the cluster trusts its network. */}}
{{- define "tenure.secured" -}}
{{ if ne .Values.tls.source "none" }}true{{ end }}
{{- end }}

{{/* The roles of all clients, as YAML. The chart itself uses the first three. */}}
{{- define "tenure.clients" -}}
admin: {role: admin, groups: ["*"]}
prometheus: {role: observer, groups: ["*"]}
reporter: {role: reporter, groups: ["*"]}
{{ with .Values.clients }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* What a later upgrade or installation is checked against, as JSON. */}}
{{- define "tenure.guarded" -}}
{{ pick .Values "cluster" "nodes" "storage" "tls" | toJson }}
{{- end }}

{{/* A checksum that changes whenever the nodes may restart. */}}
{{- define "tenure.pods" -}}
{{ list .Chart.Version (pick .Values "image" "pod" "resources" "settings") | toJson | sha256sum }}
{{- end }}

{{/* The arguments that pass `settings` to a shell script as $1. Kubernetes turns $$ into $. */}}
{{- define "tenure.settings" -}}
args: [sh, {{ .Values.settings | replace "$" "$$" | toJson }}]
{{- end }}

{{/* The cluster's DNS domain. Here and below, the defaults serve `helm upgrade --reuse-values`, which ignores values.yaml. */}}
{{- define "tenure.domain" -}}
{{ .Values.clusterDomain | default "cluster.local" }}
{{- end }}

{{/* The resources of each pod that is not a node. */}}
{{- define "tenure.helperResources" -}}
{{- $default := fromYaml "{requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 1Gi}}" -}}
resources: {{ .Values.helperResources | default $default | toJson }}
{{- end }}

{{/* The labels and annotations of a pod. Takes the chart's context, the label `app`, and the chart's own annotations. */}}
{{- define "tenure.metadata" -}}
{{- $pod := (index . 0).Values.pod | default dict -}}
labels:
  {{- merge (dict "app" (index . 1)) ($pod.labels | default dict) | toYaml | nindent 2 }}
{{- with merge (dict) (index . 2) ($pod.annotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Fields of every pod. */}}
{{- define "tenure.pod" -}}
{{- $pod := .Values.pod | default dict }}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- range $key, $value := dig "securityContext" (dict "runAsUser" 7400 "runAsGroup" 7400 "fsGroup" 7400) $pod }}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $security $key $value }}{{ end }}
{{- end -}}
serviceAccountName: {{ .Release.Name }}
automountServiceAccountToken: false
# Service links would set TENURE_* variables in the container.
enableServiceLinks: false
securityContext:
  {{- toYaml $security | nindent 2 }}
{{- with omit $pod "securityContext" "labels" "annotations" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Fields of every container. Its variables connect the CLI with the certificate in /etc/tenure-client. */}}
{{- define "tenure.container" -}}
image: {{ required "set `image` to your build of deploy/Containerfile; see docs/operate/kubernetes.md" .Values.image | quote }}
imagePullPolicy: IfNotPresent
env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  - name: TENURE_COORDINATORS
    value: {{ range $pod, $_ := .Values.nodes }}{{ if $pod }},{{ end }}{{ $.Release.Name }}-{{ $pod }}.$(POD_NAMESPACE).svc:7400{{ end }}
  {{- if include "tenure.secured" . }}
  - {name: TENURE_AUTHORITY, value: /etc/tenure-client/ca.crt}
  - {name: TENURE_CERTIFICATE, value: /etc/tenure-client/tls.crt}
  - {name: TENURE_KEY, value: /etc/tenure-client/tls.key}
  {{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
