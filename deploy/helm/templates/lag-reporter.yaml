{{- if .Values.lagReporter.secret }}
{{- $name := .Release.Name }}
{{- $secured := include "tenure.secured" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-lag
  labels: {app: {{ $name }}}
spec:
  selector:
    matchLabels: {app: {{ $name }}-lag}
  template:
    metadata:
      {{- include "tenure.metadata" (list . (printf "%s-lag" $name) dict) | nindent 6 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      containers:
        - name: reporter
          args: [report-lag, --kafka-config, client.properties]
          # Relative paths in the properties name other keys of the Secret.
          workingDir: /etc/kafka
          {{- include "tenure.container" . | nindent 10 }}
          {{- include "tenure.helperResources" . | nindent 10 }}
          volumeMounts:
            - {name: kafka, mountPath: /etc/kafka, readOnly: true}
            {{- if $secured }}
            - {name: client, mountPath: /etc/tenure-client, readOnly: true}
            {{- end }}
      volumes:
        - name: kafka
          secret: {secretName: {{ quote .Values.lagReporter.secret }}, defaultMode: 0440}
        {{- if $secured }}
        - name: client
          secret: {secretName: {{ $name }}-client-reporter, defaultMode: 0440}
        {{- end }}
{{- end }}
