# Forms the cluster, unless it exists. It fails and is retried until all pods run.
apiVersion: batch/v1
kind: Job
metadata:
  name: shoal-create
spec:
  backoffLimit: 20
  # The image of a Job cannot be changed, so the Job must be gone before an upgrade.
  ttlSecondsAfterFinished: 60
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: create
          image: shoal
          imagePullPolicy: IfNotPresent
          command: [shoal, create, --if-needed, "--yes", --replicas, "1"]
          args:
            - shoal-0.shoal-nodes:6379
            - shoal-1.shoal-nodes:6379
            - shoal-2.shoal-nodes:6379
            - shoal-3.shoal-nodes:6379
            - shoal-4.shoal-nodes:6379
            - shoal-5.shoal-nodes:6379
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: shoal, key: password}}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
