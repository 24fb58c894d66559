{{/*
The existing cluster as JSON: `tenure.guarded`, and `tenure.pods` and the status of its StatefulSet.
Empty in `helm template`, and once the StatefulSet and all claims are deleted.
*/}}
{{- define "tenure.installed" -}}
{{- $name := .Release.Name }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $exists := $set }}
{{- range until 3 }}
  {{- $exists = or $exists (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .)) }}
{{- end }}

{{- if $exists }}
  {{- with lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "installed.json" "" }}
    {{- $running := dict "pods" (dig "metadata" "annotations" "checksum/pods" "" $set) "status" (dig "status" dict $set) }}
    {{- merge (fromJson .) $running | toJson }}
  {{- end }}
{{- end }}
{{- end }}
