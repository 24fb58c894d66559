{{- /* Tries the image and the settings before a node stops for them. A failure ends the upgrade with nothing changed. */}}
{{- $old := include "tenure.installed" . | default "{}" | fromJson }}
{{- if and $old.pods (ne $old.pods (include "tenure.pods" .)) }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-preflight
  {{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "-1" "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "tenure.metadata" (list . (printf "%s-preflight" .Release.Name) $hook) | nindent 2 }}
spec:
  {{- include "tenure.pod" . | nindent 2 }}
  restartPolicy: Never
  # Kubernetes would try to pull a missing image forever.
  activeDeadlineSeconds: 240
  # Helm may create the next pod before a failed one has terminated.
  terminationGracePeriodSeconds: 0
  containers:
    - name: preflight
      command:
        - sh
        - -c
        - |
          # With valid settings, a node that must find data and has none exits with 1.
          cd /run/tenure
          printf '%s\n' 'cluster = "preflight"' 'data_dir = "empty"' 'start = "existing"' 'http_hosts = []' 'peers = []' \
            'client_listen = "127.0.0.1:0"' 'raft_listen = "127.0.0.1:0"' "$1" > settings
          tenure serve --config settings 2> output
          [ $? -eq 1 ] || { cat output; exit 1; }
      {{- include "tenure.settings" . | nindent 6 }}
      {{- include "tenure.container" . | nindent 6 }}
      {{- include "tenure.helperResources" . | nindent 6 }}
      volumeMounts:
        - {name: run, mountPath: /run/tenure}
  volumes:
    - name: run
      emptyDir: {}
{{- end }}
