# One address for clients without Sentinel support. A Service selects pods by readiness, and replicas must be
# ready for updates to go on. So HAProxy chooses the primary, by the nodes' /primary probe.
apiVersion: v1
kind: Service
metadata:
  name: shoal-primary
spec:
  selector: {app.kubernetes.io/name: shoal-primary}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-primary
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: shoal-primary}
  template:
    metadata:
      labels: {app.kubernetes.io/name: shoal-primary}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 99
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: shoal-primary}
      containers:
        - name: haproxy
          image: haproxy:3.2
          command: [haproxy, -W, -db]
          args: [-f, /etc/shoal/haproxy.cfg]
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: redis, containerPort: 6379}
          # HAProxy takes every node for the primary until it has probed it.
          readinessProbe:
            tcpSocket: {port: redis}
            initialDelaySeconds: 3
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/shoal, readOnly: true}
      volumes:
        - name: config
          configMap: {name: shoal-primary}
