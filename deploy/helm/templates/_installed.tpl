{{/* The running release as JSON: `tenure.guarded`, and the status of its StatefulSet. Empty in `helm template`. */}}
{{- define "tenure.installed" -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace .Release.Name | dig "data" "installed.json" "" }}
{{- $status := lookup "apps/v1" "StatefulSet" $.Release.Namespace $.Release.Name | dig "status" dict }}
{{- set (fromJson .) "status" $status | toJson }}
{{- end }}
{{- end }}
