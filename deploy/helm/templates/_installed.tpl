{{/*
The existing cluster as JSON: installed.json of its ConfigMap, and what the API server reports.
  pods        `tenure.pods` of the StatefulSet
  status      the status of the StatefulSet
  live        for each pod: whether it is ready, and the IDs of its container and its claim
Empty in `helm template`, and once the StatefulSet and all claims are deleted.
*/}}
{{- define "tenure.installed" -}}
{{- $name := .Release.Name }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $exists := $set }}
{{- $live := list }}
{{- range until 3 }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}
  {{- $exists = or $exists $claim }}
  {{- $node := dict }}
  {{- range lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) | dig "status" "containerStatuses" list }}
    {{- if eq .name "node" }}{{ $node = . }}{{ end }}
  {{- end }}
  {{- $live = append $live (dict "ready" (dig "ready" false $node) "container" (dig "containerID" "" $node) "claim" (dig "metadata" "uid" "" $claim)) }}
{{- end }}

{{- if $exists }}
  {{- $data := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" dict }}
  {{- with get $data "installed.json" }}
    {{- $running := dict "pods" (dig "metadata" "annotations" "checksum/pods" "" $set) "status" (dig "status" dict $set) "live" $live }}
    {{- merge (fromJson .) $running | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Non-empty if Helm itself applies the chart, and so runs each hook at its time. Empty in `helm template`. */}}
{{- define "tenure.connected" -}}
{{ if lookup "v1" "ConfigMap" .Release.Namespace "" }}true{{ end }}
{{- end }}
