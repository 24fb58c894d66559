{{- if eq .Values.tls.source "certManager" }}
{{- $name := .Release.Name }}
{{- $issuer := .Values.tls.issuerRef | default (dict "kind" "Issuer" "name" (printf "%s-ca" $name)) }}
{{- if not .Values.tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {app: {{ $name }}}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  labels: {app: {{ $name }}}
spec:
  isCA: true
  commonName: {{ printf "%s authority" .Values.cluster | quote }}
  duration: 87600h
  secretName: {{ $name }}-ca
  # A renewal keeps the key, so that the certificates it has signed stay valid.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  labels: {app: {{ $name }}}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- range $pod, $id := .Values.nodes }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $pod }}
  labels: {app: {{ $name }}}
spec:
  commonName: node-{{ $id }}
  uris: ["tenure://{{ $.Values.cluster }}/node/{{ $id }}"]
  {{- $hosts := list "localhost" }}
  {{- $addresses := list "127.0.0.1" "::1" }}
  {{- range list $name (printf "%s-%d" $name $pod) }}
    {{- $service := printf "%s.%s.svc" . $.Release.Namespace }}
    {{- $hosts = concat $hosts (list . (trimSuffix ".svc" $service) $service (printf "%s.%s" $service (include "tenure.domain" $))) }}
  {{- end }}
  {{- range $.Values.httpHosts }}
    {{- if regexMatch "^[0-9.]+$" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts (trimSuffix "." .) }}{{ end }}
  {{- end }}
  dnsNames: {{ uniq $hosts | toJson }}
  ipAddresses: {{ uniq $addresses | toJson }}
  usages: [digital signature, server auth, client auth]
  duration: 8760h
  secretName: {{ $name }}-{{ $pod }}-tls
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- end }}
{{- range $client, $_ := include "tenure.clients" . | fromYaml }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-client-{{ $client }}
  labels: {app: {{ $name }}}
spec:
  commonName: {{ quote $client }}
  uris: ["tenure://{{ $.Values.cluster }}/client/{{ $client }}"]
  usages: [digital signature, client auth]
  duration: 8760h
  secretName: {{ $name }}-client-{{ $client }}
  privateKey: {algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- end }}
{{- end }}
