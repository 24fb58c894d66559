{{- if .Values.networkPolicy.enabled }}
{{- $name := .Release.Name -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7401}]
      from:
        - podSelector:
            matchLabels: {app: {{ $name }}}
    - ports: [{port: 7400}]
      from:
        - podSelector:
            matchExpressions:
              - {key: app, operator: In, values: [{{ $name }}, {{ $name }}-backup, {{ $name }}-formed, {{ $name }}-lag]}
        {{- with .Values.networkPolicy.from }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
