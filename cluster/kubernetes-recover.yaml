# Runs `faasm recover` on the volume of one stopped node; see docs/operations/containers.md.
apiVersion: v1
kind: Pod
metadata:
  name: faasm-recover
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: faasm
      image: faasm:0.5.0
      args: [recover, --data-dir=/data/node, --dry-run]
      # Those of a node, whose logs it reads.
      resources:
        requests: {cpu: "2", memory: 4Gi}
        limits: {cpu: "2", memory: 4Gi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-faasm-0}
    - name: tmp
      emptyDir: {}
