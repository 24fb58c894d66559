{{/* Non-empty if this installation forms a cluster, or this upgrade completes an installation that has not. */}}
{{- define "tenure.bootstraps" -}}
{{- $old := include "tenure.installed" . | default "{}" | fromJson }}
{{- $isNew := or $old.forming (and .Release.IsInstall (not $old)) }}
{{- if and .Values.bootstrap $isNew }}true{{ end }}
{{- end }}

{{/* The ID that the last change of `nodes` replaced, as JSON, with the pod's container and claim at that time. */}}
{{- define "tenure.former" -}}
{{- $old := include "tenure.installed" . | default "{}" | fromJson }}
{{- $former := $old.former | default dict }}
{{- range $pod, $id := $old.nodes }}
  {{- $new := lt $pod (len $.Values.nodes) | ternary $.Values.nodes $old.nodes }}
  {{- $live := index $old.live $pod }}
  {{- $isSameVolume := and $former (eq (int $former.pod) $pod) (eq $former.claim $live.claim) }}
  {{- if eq (int (index $new $pod)) (int $id) }}
  {{- else if not $isSameVolume }}
    {{- $former = dict "pod" $pod "id" $id "container" $live.container "claim" $live.claim }}
  {{- else if eq (int (index $new $pod)) (int $former.id) }}
    {{- $former = dict }}
  {{- end }}
{{- end }}
{{- toJson $former }}
{{- end }}

{{/* The data of the nodes' ConfigMap. Takes the chart's context, and whether nodes with empty volumes form a cluster. */}}
{{- define "tenure.configuration" -}}
{{- $bootstraps := index . 1 }}
{{- with index . 0 }}
{{- $name := .Release.Name }}
{{- $record := dict "forming" $bootstraps "former" (include "tenure.former" . | fromJson) -}}
data:
  installed.json: {{ merge $record (include "tenure.guarded" . | fromJson) | toJson | quote }}
  join: |
    # Adds this pod's waiting node to the cluster as a voter.
    set -eu
    node=$(cat "/etc/tenure/$POD_NAME") host=$POD_NAME.$POD_NAMESPACE.svc
    tenure cluster add-learner "$node" --raft-address "$host:7401" --client-address "$host:7400" --reason "pod $POD_NAME joins"
    tenure cluster promote "$node" --reason "pod $POD_NAME joins"
  restore: |
    # Restores the backup on standard input into this pod's waiting node.
    set -eu
    if [ -e /var/lib/tenure/node/log ]; then
      echo "$POD_NAME has data: follow \"Restore a backup\" in docs/operate/kubernetes.md" >&2
      exit 1
    fi
    cat > /run/tenure/backup
    rm -rf /var/lib/tenure/node
    tenure cluster restore /run/tenure/backup --config /run/tenure/tenure.toml --node "$(cat "/etc/tenure/$POD_NAME")"
  # The node ID of each pod. Changing this ConfigMap restarts no pod, so a node can be replaced while the others run.
  {{- range $pod, $id := .Values.nodes }}
  {{ $name }}-{{ $pod }}: "{{ $id }}"
  {{- end }}
  tenure.toml: |
    # One file for all nodes. The start command fills in the pod's name and namespace.
    cluster = {{ quote .Values.cluster }}
    data_dir = "/var/lib/tenure/node"
    client_listen = "0.0.0.0:7400"
    raft_listen = "0.0.0.0:7401"
    {{- if include "tenure.secured" . }}
    authority_file = "/etc/tenure-tls/${POD_NAME}/ca.crt"
    certificate_file = "/etc/tenure-tls/${POD_NAME}/tls.crt"
    key_file = "/etc/tenure-tls/${POD_NAME}/tls.key"
    access_file = "/etc/tenure-tls/access.toml"
    {{- else }}
    # Any client that reaches the pods has full control.
    trust_network = true
    {{- end }}
    start = {{ $bootstraps | ternary "bootstrap" "join" | quote }}
    # The names of the Service, for the web UI and metrics.
    http_hosts = [
      "{{ $name }}",
      "{{ $name }}.${POD_NAMESPACE}",
      "{{ $name }}.${POD_NAMESPACE}.svc",
      "{{ $name }}.${POD_NAMESPACE}.svc.{{ include "tenure.domain" . }}",
      {{- range .Values.httpHosts }}
      {{ quote . }},
      {{- end }}
    ]
    # Further settings
    {{- range $pod, $id := .Values.nodes }}

    [[peers]]
    node = {{ $id }}
    client_address = "{{ $name }}-{{ $pod }}.${POD_NAMESPACE}.svc:7400"
    raft_address = "{{ $name }}-{{ $pod }}.${POD_NAMESPACE}.svc:7401"
    {{- end }}
{{- end }}
{{- end }}
