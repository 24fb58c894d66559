# A Rust or Python service named billing. Set `image`, and create the Secrets as in docs/operate/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
  labels: {app: billing}
spec:
  replicas: 3
  # A release whose handlers keep failing becomes unready within this time, before it replaces an old pod.
  minReadySeconds: 60
  strategy:
    # An old pod stops only after its replacement has passed the startup checks and joined the group.
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: billing}
  template:
    metadata:
      labels: {app: billing}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
    spec:
      # Service links would set TENURE_* and KAFKA_* variables in the container.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Longer than TENURE_SHUTDOWN_TIMEOUT, so that the service leaves the group before it is killed.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: billing}
      containers:
        - name: billing
          image: billing:1.4.2
          env:
            # The Helm release `tenure`, in the same namespace.
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: TENURE_COORDINATORS, value: "tenure.$(POD_NAMESPACE).svc:7400"}
            # For a coordinator without TLS, remove these three and the volume `certificate`.
            - {name: TENURE_AUTHORITY, value: /etc/tenure-client/ca.crt}
            - {name: TENURE_CERTIFICATE, value: /etc/tenure-client/tls.crt}
            - {name: TENURE_KEY, value: /etc/tenure-client/tls.key}
            - {name: KAFKA_CONFIG, value: /etc/billing/client.properties}
            - {name: DATABASE_URL, valueFrom: {secretKeyRef: {name: billing, key: database-url}}}
            - {name: TENURE_HTTP_LISTEN, value: "0.0.0.0:8080"}
            - {name: TENURE_CALL_DEADLINE, value: 5m}
            - {name: TENURE_SHUTDOWN_TIMEOUT, value: 20s}
            # Per pod. The database must allow this many for every replica and for the pods of a rollout.
            - {name: TENURE_CONNECTIONS_MAX, value: "16"}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # For `tenure replay` and `tenure drain`. Change the version together with the image.
            - {name: TENURE_LABELS, value: "version=1.4.2,host=$(NODE_NAME)"}
          ports:
            - {name: http, containerPort: 8080}
          # Allows a minute for imports and other code that runs before the service listens.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            failureThreshold: 30
          # Never /ready: it also fails for causes that a restart cannot fix.
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Use plain /ready if a Service routes requests to these pods; see docs/operate/health.md.
          readinessProbe:
            httpGet: {path: "/ready?work", port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/billing, readOnly: true}
            - {name: certificate, mountPath: /etc/tenure-client, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: billing, defaultMode: 0440}
        - name: certificate
          secret: {secretName: tenure-client-billing, defaultMode: 0440}
---
# Host maintenance evicts one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: billing
  labels: {app: billing}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: billing}
