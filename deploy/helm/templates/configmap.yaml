{{- /*
A hook, because this describes the volumes: `helm rollback` must not restore the bootstrap mode or a former node ID,
and the checks need installed.json after `helm uninstall`.
*/ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {app: {{ .Release.Name }}}
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
{{ include "tenure.configuration" (list . (include "tenure.bootstraps" . | eq "true")) }}
