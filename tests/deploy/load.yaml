# The pod of in_pod.py, and the claim for backups. The suite replaces the image.
apiVersion: v1
kind: Pod
metadata:
  name: load
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: load
      image: billing:1.4.2
      command: [/venv/bin/python, /script/in_pod.py, produce]
      env:
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: KAFKA_BOOTSTRAP, valueFrom: {secretKeyRef: {name: load, key: kafka}}}
        - {name: DATABASE_URL, valueFrom: {secretKeyRef: {name: load, key: database-url}}}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: script, mountPath: /script}
        - {name: certificate, mountPath: /certificate}
        - {name: scratch, mountPath: /scratch}
  volumes:
    - {name: script, secret: {secretName: load}}
    - {name: certificate, secret: {secretName: tenure-client-prometheus}}
    - {name: scratch, emptyDir: {}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tenure-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
