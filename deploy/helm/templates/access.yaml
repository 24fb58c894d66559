{{- /* A hook, because `helm rollback` must not readmit a client that was revoked or removed since. */ -}}
{{- if include "tenure.secured" . }}
{{- $access := printf "revoked = %s\n" (toJson (.Values.revoked | default list)) }}
{{- range $client, $entry := include "tenure.clients" . | fromYaml }}
  {{- $access = printf "%s\n[[client]]\nname = %s\nrole = %s\ngroups = %s\ntokens = %s\n" $access (toJson $client) (toJson $entry.role) (toJson $entry.groups) (toJson ($entry.tokens | default list)) }}
{{- end -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-roles
  labels: {app: {{ .Release.Name }}}
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
data:
  access.toml: {{ b64enc $access }}
{{- end }}
