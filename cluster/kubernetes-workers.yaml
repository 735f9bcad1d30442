# Worker nodes for the cluster of kubernetes.yaml. They hold no data, so any number of them can stop at once; see
# docs/operations/workers.md.
#
#   kubectl apply -f cluster/kubernetes-workers.yaml
#   kubectl scale deployment/faasm-workers --replicas 20
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: faasm-workers
  labels: {app.kubernetes.io/name: faasm-worker}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: faasm-worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: faasm-worker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # It must exceed calls.shutdown_grace by 12 s. A job's checkpoint has to fit into that setting.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: faasm
          image: faasm:0.5.0
          args:
            - node
            - --worker
            - --data-dir=/data/node
            - --options=/etc/faasm/options.toml
            - --initial-nodes=faasm-0.$(DOMAIN),faasm-1.$(DOMAIN),faasm-2.$(DOMAIN)
            - --advertise=$(POD_IP)
            # In an IPv6 cluster, use --listen=:: instead.
            - --listen=0.0.0.0
            - --log=json
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: faasm-nodes.$(NAMESPACE).svc
            - name: FAASM_TOKEN
              valueFrom: {secretKeyRef: {name: faasm, key: admin-token}}
          ports:
            - {name: https, containerPort: 7001, protocol: TCP}
            - {name: quic, containerPort: 7101, protocol: UDP}
          startupProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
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
      volumes:
        - name: data
          emptyDir: {}
        - name: options
          configMap: {name: faasm}
