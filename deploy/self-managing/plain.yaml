# One address for clients without cluster support. Any pod will do, because its plain port leads to all shards.
apiVersion: v1
kind: Service
metadata:
  name: shoal-plain
spec:
  selector: {app.kubernetes.io/name: shoal}
  ports:
    - {name: redis, port: 6379, targetPort: plain}
