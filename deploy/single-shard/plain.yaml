# One address whose clients wait through a failover. Any pod will do, as its plain port leads to the primary.
apiVersion: v1
kind: Service
metadata:
  name: shoal-plain
spec:
  selector: {app.kubernetes.io/name: shoal}
  ports:
    - {name: redis, port: 6379, targetPort: plain}
