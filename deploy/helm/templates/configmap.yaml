{{- /*
A hook, because this describes the volumes: `helm rollback` must not restore the bootstrap mode or a former node ID,
and the checks need installed.json after `helm uninstall`.
*/}}
{{- $name := .Release.Name }}
{{- $bootstrap := and .Release.IsInstall .Values.bootstrap (not (include "tenure.installed" .)) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
data:
  installed.json: {{ include "tenure.guarded" . | quote }}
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
    start = {{ $bootstrap | ternary "bootstrap" "join" | quote }}
    # The names of the Service, for the web UI and metrics.
    http_hosts = [
      "{{ $name }}",
      "{{ $name }}.${POD_NAMESPACE}",
      "{{ $name }}.${POD_NAMESPACE}.svc",
      "{{ $name }}.${POD_NAMESPACE}.svc.cluster.local",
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
