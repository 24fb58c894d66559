{{- if .Values.backup.claim }}
{{- $name := .Release.Name }}
{{- $secured := include "tenure.secured" . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {app: {{ $name }}}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job that cannot start would otherwise block all later ones.
      activeDeadlineSeconds: 3600
      template:
        metadata:
          {{- include "tenure.metadata" (list . (printf "%s-backup" $name) dict) | nindent 10 }}
        spec:
          {{- include "tenure.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              command:
                - sh
                - -c
                - |
                  set -eu
                  tenure cluster backup "/backup/tenure-$(date +%Y-%m-%dT%H%M%S)"
                  find /backup -maxdepth 1 -name 'tenure-*' -type f -mtime +{{ .Values.backup.keepDays }} -delete
              {{- include "tenure.container" . | nindent 14 }}
              {{- include "tenure.helperResources" . | nindent 14 }}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                {{- if $secured }}
                - {name: client, mountPath: /etc/tenure-client, readOnly: true}
                {{- end }}
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}
            {{- if $secured }}
            - name: client
              secret: {secretName: {{ $name }}-client-admin, defaultMode: 0440}
            {{- end }}
{{- end }}
