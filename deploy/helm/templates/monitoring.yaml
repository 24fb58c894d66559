{{- $name := .Release.Name }}
{{- $labels := merge (dict "app" $name) .Values.monitoring.labels | toJson }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {app: {{ $name }}, component: nodes}
  endpoints:
    - port: clients
      {{- if include "tenure.secured" . }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc
        ca:
          secret: {name: {{ $name }}-client-prometheus, key: ca.crt}
        cert:
          secret: {name: {{ $name }}-client-prometheus, key: tls.crt}
        keySecret: {name: {{ $name }}-client-prometheus, key: tls.key}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {app: {{ $name }}, grafana_dashboard: "1"}
data:
  tenure.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}
