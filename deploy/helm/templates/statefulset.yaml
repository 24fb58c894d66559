{{- $name := .Release.Name }}
{{- $secured := include "tenure.secured" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
---
# Host maintenance evicts one node at a time, so that a majority remains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
  annotations: {checksum/pods: {{ include "tenure.pods" . | quote }}}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ len .Values.nodes }}
  # Bootstrap needs all nodes at once. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  # A node that exits soon after it is ready must halt the rollout.
  minReadySeconds: 10
  selector:
    matchLabels: {app: {{ $name }}}
  {{- /* The template must not depend on node IDs: replacing one node would restart the remaining voters. */}}
  template:
    metadata:
      {{- $scrape := empty $secured | ternary (dict "prometheus.io/scrape" "true" "prometheus.io/port" "7400") dict }}
      {{- include "tenure.metadata" (list . $name $scrape) | nindent 6 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: {{ $name }}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: {{ $name }}}
      containers:
        - name: node
          command:
            - sh
            - -c
            - |
              set -eu
              node=$(cat "/etc/tenure/$POD_NAME")
              sed "s/[$]{POD_NAMESPACE}/$POD_NAMESPACE/g; s/[$]{POD_NAME}/$POD_NAME/g" /etc/tenure/tenure.toml > /run/tenure/tenure.toml
              {{- if .Values.settings }}
              printf '%s\n' "$1" | sed -i '/^# Further settings$/r /dev/stdin' /run/tenure/tenure.toml
              {{- end }}
              exec tenure serve --config /run/tenure/tenure.toml --node "$node" --log-json
          {{- if .Values.settings }}
          {{- /* In the template, so that a change reaches one pod at a time, and a rollback undoes it. */}}
          {{- include "tenure.settings" . | nindent 10 }}
          {{- end }}
          {{- include "tenure.container" . | nindent 10 }}
          ports:
            - {name: clients, containerPort: 7400}
            - {name: raft, containerPort: 7401}
          # It succeeds while the node reads its log or waits for the others, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /live, port: clients}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /ready, port: clients}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Waits until the Service stops routing clients here. On SIGTERM, a Raft leader then transfers leadership.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: settings, mountPath: /etc/tenure, readOnly: true}
            - {name: run, mountPath: /run/tenure}
            - {name: data, mountPath: /var/lib/tenure}
            {{- if $secured }}
            - {name: tls, mountPath: /etc/tenure-tls, readOnly: true}
            - {name: client, mountPath: /etc/tenure-client, readOnly: true}
            {{- end }}
      volumes:
        - name: settings
          configMap: {name: {{ $name }}}
        - name: run
          emptyDir: {}
        {{- if $secured }}
        # Pods share one template, so each mounts the certificates of all nodes and uses its own.
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ $name }}-roles}
              {{- range $pod, $_ := .Values.nodes }}
              - secret:
                  name: {{ $name }}-{{ $pod }}-tls
                  items:
                    {{- range list "ca.crt" "tls.crt" "tls.key" }}
                    - {key: {{ . }}, path: {{ $name }}-{{ $pod }}/{{ . }}}
                    {{- end }}
              {{- end }}
        - name: client
          secret: {secretName: {{ $name }}-client-admin, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
