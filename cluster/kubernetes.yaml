# Three nodes that form a cluster unattended, in any namespace; see docs/operations/containers.md.
#
#   kubectl create secret generic faasm --from-literal=admin-token=faasm_$(openssl rand -hex 32)
#   kubectl apply -f cluster/kubernetes.yaml
---
# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: faasm-nodes
  labels: {app.kubernetes.io/name: faasm}
spec:
  clusterIP: None
  # No node is ready before it has found the others, so their names must resolve earlier.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: faasm}
  ports:
    - {name: https, port: 7001, protocol: TCP}
    - {name: quic, port: 7101, protocol: UDP}
---
# Sends clients to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: faasm
  labels: {app.kubernetes.io/name: faasm}
spec:
  selector: {app.kubernetes.io/name: faasm}
  ports:
    - {name: https, port: 7001, protocol: TCP}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: faasm
  labels: {app.kubernetes.io/name: faasm}
data:
  # See docs/reference/settings.md. Clients in other namespaces need faasm.NAMESPACE.svc in this list.
  options.toml: |
    [gateway]
    tls_names = ["faasm"]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: faasm
  labels: {app.kubernetes.io/name: faasm}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: faasm}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: faasm
  labels: {app.kubernetes.io/name: faasm}
spec:
  serviceName: faasm-nodes
  replicas: 3
  # With OrderedReady, the first pod would wait for the others, and they for it.
  podManagementPolicy: Parallel
  # Gives a restarted node time to bring its replicas up to date before the next one stops.
  minReadySeconds: 10
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app.kubernetes.io/name: faasm}
  template:
    metadata:
      labels: {app.kubernetes.io/name: faasm}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A node needs up to 22 s to complete its calls and hand over its shards.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # The default would make the node's keys readable by the group at every start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: faasm}
      containers:
        - name: faasm
          image: faasm:0.5.0
          args:
            - node
            - --data-dir=/data/node
            - --options=/etc/faasm/options.toml
            - --initial-nodes=faasm-0.$(DOMAIN),faasm-1.$(DOMAIN),faasm-2.$(DOMAIN)
            - --advertise=$(POD).$(DOMAIN)
            # In an IPv6 cluster, use --listen=:: instead.
            - --listen=0.0.0.0
            - --log=json
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: faasm-nodes.$(NAMESPACE).svc
            - name: FAASM_TOKEN
              valueFrom: {secretKeyRef: {name: faasm, key: admin-token}}
            # The default is on the data volume, where the key would be lost with the data.
            - name: FAASM_BACKUP_KEY_FILE
              value: /etc/faasm-backup/backup.key
          ports:
            - {name: https, containerPort: 7001, protocol: TCP}
            - {name: quic, containerPort: 7101, protocol: UDP}
          # Covers the 15 minutes for which a new node waits for the others, and a long log replay.
          startupProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 600
          # /healthz does not depend on a quorum, so an outage restarts no pod.
          livenessProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          # The node runs functions on one thread per whole core of the CPU limit, and derives its budgets from the
          # memory limit. It cannot see the requests, so keep them equal to the limits.
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "2", memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: options, mountPath: /etc/faasm, readOnly: true}
            - {name: backup-key, mountPath: /etc/faasm-backup, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: backup-key
          secret: {secretName: faasm-backup, optional: true}
        # A restore from S3 or from stdin copies the backup here.
        - name: tmp
          emptyDir: {}
        - name: options
          configMap: {name: faasm}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
