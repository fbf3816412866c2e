# Gives each pod a name. Pods need each other's addresses before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: shoal-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: shoal}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: bus, port: 16379, targetPort: bus}
    - {name: metrics, port: 9121, targetPort: metrics}
---
# Where clients connect first. It leads only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: shoal
spec:
  selector: {app.kubernetes.io/name: shoal}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
---
# Only the nodes may use the cluster bus.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shoal
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: shoal}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 9121}]
    - ports: [{port: 16379}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: shoal}
