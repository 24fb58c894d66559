{{- /*
Waits for the new cluster, and then ends the bootstrap mode: from here on, nodes that lose all volumes wait for a restore.
`helm template` omits this, because its output may be applied all at once.
*/}}
{{- if and (include "tenure.bootstraps" .) (include "tenure.connected" .) }}
{{- $name := .Release.Name }}
{{- $secured := include "tenure.secured" . }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-formed
  {{- include "tenure.metadata" (list . (printf "%s-formed" $name) $hook) | nindent 2 }}
spec:
  {{- include "tenure.pod" . | nindent 2 }}
  restartPolicy: Never
  # Helm leaves the pod behind if it times out.
  activeDeadlineSeconds: 3600
  terminationGracePeriodSeconds: 0
  containers:
    - name: wait
      command: [sh, -c, "until tenure groups; do sleep 1; done"]
      {{- include "tenure.container" . | nindent 6 }}
      {{- include "tenure.helperResources" . | nindent 6 }}
      {{- if $secured }}
      volumeMounts:
        - {name: client, mountPath: /etc/tenure-client, readOnly: true}
  volumes:
    - name: client
      secret: {secretName: {{ $name }}-client-admin, defaultMode: 0440}
      {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
  annotations: {helm.sh/hook: "post-install,post-upgrade", helm.sh/hook-weight: "1"}
{{ include "tenure.configuration" (list . false) }}
{{- end }}
