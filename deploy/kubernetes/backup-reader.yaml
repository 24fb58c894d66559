# A pod for copying files from the claim of the chart's backups. Set `image` and `claimName`.
apiVersion: v1
kind: Pod
metadata:
  name: backup-reader
spec:
  automountServiceAccountToken: false
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 7400
    runAsGroup: 7400
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: reader
      image: tenure
      imagePullPolicy: IfNotPresent
      # It ends after an hour, because the next backup may need the volume on another host.
      command: [sleep, "3600"]
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 64Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backup, mountPath: /backup, readOnly: true}
  volumes:
    - name: backup
      persistentVolumeClaim: {claimName: tenure-backup}
